"""`is_as_shown`: compares the output of a command with an example in the manual."""

import re
from pathlib import Path

_VARYING = [
    (re.compile(pattern), name)
    for pattern, name in (
        (r"\d{4}-\d\d-\d\dT[\d:.]+Z", "TIME"),
        (r"\b\d+(\.\d)? (ms|s|min|h|[KM]iB)\b", "AMOUNT"),
        (r"AMOUNT AMOUNT", "AMOUNT"),  # "2 min 10 s"
        (r"\b[0-9a-f]{32,}\b", "ID"),
        (r"node\d in term \d+", "LEADER"),
        (r"\w+@node\d", "USER"),
        (r"/\S+(?=/raftd-)", "HOME"),
        (r'((?:revision|created|modified|entry|up to|term)"?:? ?)\d+', r"\1N"),
        (r"(?m)^ *\d+ +\d+ +TIME", "ENTRY"),
        (r"(?m)^ +\d+  (?=app/)", "N "),
        (r"\d+(?=  held|  ?sleep)", "N"),
        (r"[ \n]+", " "),
    )
]


def python_examples(page: Path) -> list[tuple[str, str, str]]:
    """Return each program on the page, with the command that runs it and its output."""
    return re.findall(r"```python\n([^`]*)```\s+```console\n\$ (.*)\n([^`]*)```", page.read_text())


def is_as_shown(output: str, shown: str) -> bool:
    shown, dots, _ = shown.partition("...\n")
    for pattern, name in _VARYING:
        output, shown = pattern.sub(name, output), pattern.sub(name, shown)
    output, shown = output.strip(), shown.strip()
    return output.startswith(shown) if dots else output == shown
