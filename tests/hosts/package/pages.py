"""`follow`: types the commands of a page of the manual on the hosts that the page names."""

import re

from tests.hosts.package.hosts import ADDRESSES, tokens_in
from tests.support.paths import REPOSITORY
from tests.support.shown import is_as_shown

README = REPOSITORY / "README.md"
DOCS = REPOSITORY / "docs"
NODES = [*ADDRESSES]
WHERE = {
    "each host": NODES,
    "the first host": NODES[:1],
    "the control host": NODES[:1],
    "the other hosts": NODES[1:],
    "the two servers": NODES[:2],
    "the third host": NODES[2:],
}


def follow(text, hosts, variables=""):
    """Returns what the last commands have printed. `variables` are those that the reader sets.
    Tokens and SSH keys that a step prints are carried to the later ones."""
    steps = re.findall(r"On\s([a-z\s]+):\n\n```sh\n(.*?)```", text, re.DOTALL)
    assert len(steps) == text.count("```sh") > 0
    for name, content in re.findall(r"Save this as `(.*?)`:\n\n```\w+\n(.*?)```", text, re.DOTALL):
        hosts["node1"].write(f"/root/{name}", content)
    tokens, key = {}, ""
    for where, script in steps:
        for node in WHERE[" ".join(where.split())]:
            own = f"cd /root; NODE={node} ADDRESS={ADDRESSES[node]} KEY='{key}' {variables}"
            said = hosts[node].run("sh", "-ec", f"{own}\n{script}", text=tokens.pop(node, ""))
            tokens |= tokens_in(said.stdout)
            key = "".join(re.findall(r"ssh-ed25519 .*", said.stdout)) or key
    return said.stdout + said.stderr


def section_of(page, heading):
    """Return the only second-level section of `page` that begins with `heading`."""
    (section,) = (each for each in page.read_text().split("\n## ") if each.startswith(heading))
    return section


def subsection_of(page, heading):
    """Return the only third-level section of `page` that begins with `heading`."""
    (section,) = (each for each in page.read_text().split("\n### ") if each.startswith(heading))
    return section.partition("\n## ")[0]


def recipe(heading):
    return section_of(DOCS / "install/recipes.md", heading)


def check_examples(host, text):
    """Run each line of `text` that begins with "# ", and expect the lines after it as output."""
    examples = re.findall(r"^# (.*)\n((?:(?!# |```).*\n)*)", text, re.MULTILINE)
    assert examples
    for command, shown in examples:
        output = host.sh(f"cd /root; {command}")
        assert is_as_shown(output, shown), f"# {command}\n{output}"
