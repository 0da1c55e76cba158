"""The Sphinx configuration of the manual. packaging/manual_sources.py prepares its pages."""

from pathlib import Path

from raftd import __version__

project = "raftd"
release = __version__

extensions = ["myst_parser", "sphinx.ext.autodoc"]
myst_enable_extensions = ["deflist"]
myst_heading_anchors = 4
smartquotes = False  # It would turn --option into a dash.
highlight_language = "text"

default_role = "code"
add_module_names = False
autodoc_member_order = "bysource"
autodoc_default_options = {"members": True, "undoc-members": True}
python_use_unqualified_type_names = True
python_maximum_signature_line_length = 90
toc_object_entries_show_parents = "hide"

html_theme = "furo"
html_title = f"raftd {release} manual"
html_static_path = ["static"]
html_css_files = ["raftd.css"]
html_copy_source = False
html_show_copyright = False
html_domain_indices = False
html_search_scorer = str(Path(__file__).with_name("scorer.js"))
html_show_search_summary = False  # A page that was opened from a file cannot fetch other pages.
