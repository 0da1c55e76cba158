"""Replaces click's completion for bash and fish, so that a completed key is a single word.

Keys are chosen by other users. zsh and fish quote what they insert, but bash inserts it verbatim.
"""

from __future__ import annotations

import os
import re

from click.shell_completion import (
    BashComplete,
    FishComplete,
    add_completion_class,
    split_arg_string,
)

_SPECIAL = re.compile(r"(?![\w%+,./-])[\x00-\x7f]")
"""The ASCII characters that need quoting. A range of all others would take 5 ms to compile."""
_SPECIAL_IN = {"'": re.compile("'"), '"': re.compile(r'["$`\\!]')}
_HARMLESS = re.compile(r"[\w%+,./:=@-]*")
_CLOSED = re.compile(r"""(?:[^'"\\]|\\.|'[^']*'|"(?:[^"\\]|\\.)*")*""", re.DOTALL)
"""Matches a line up to the quote or backslash that is still open at its end."""


class _Bash(BashComplete):
    """Completion for bash that quotes what it inserts.

    bash replaces only the end of a word: the part after an open quote, ":" or "=". Each completion
    is therefore that part as it was typed, followed by the quoted rest of the word."""

    source_template = """\
%(complete_func)s() {
    local line
    COMPREPLY=()
    while IFS= read -r line; do
        case $line in
            dir,*) compopt -o dirnames ;;
            file,*) compopt -o default ;;
            plain,*) COMPREPLY+=("${line#*,}") ;;
        esac
    done < <(_RAFTCTL_LINE="${COMP_LINE:0:COMP_POINT}" _RAFTCTL_END="$2" \\
        %(complete_var)s=bash_complete command "$1")
    if [[ ${#COMPREPLY[@]} == 1 && $COMPREPLY == */ ]]; then
        compopt -o nospace
    fi
}

complete -o nosort -F %(complete_func)s %(prog_name)s
"""

    def complete(self) -> str:
        line = os.environ.get("_RAFTCTL_LINE")
        if not line:  # a shell that has loaded click's own script, which removes quoting
            found = super().complete().split("\n")
            return "\n".join(each for each in found if _HARMLESS.fullmatch(each))
        end = os.environ["_RAFTCTL_END"]
        quote = _CLOSED.sub("", line, count=1)[:1]
        if quote == "\\":
            line, end, quote = line[:-1], end[:-1], ""
        _, *args, word = split_arg_string(line + "_")  # so that an empty last word counts
        word = word[:-1]
        typed = word.split("=", 1)[-1] if word.startswith("-") else word
        is_simple = not re.search(r"\$['({]|`|\\$", line)  # these quote by other rules
        answers = []
        for item in self.get_completions(args, word):
            rest = item.value[len(typed) :]
            if not is_simple and not _HARMLESS.fullmatch(rest):
                continue
            if not quote:
                rest = _SPECIAL.sub(r"\\\g<0>", rest)
            elif _SPECIAL_IN[quote].search(rest):
                continue
            answers.append(f"{item.type},{end}{rest}")
        return "\n".join(answers)


class _Fish(FishComplete):
    """Completion for fish that keeps commas. click's script truncates a word at the first one."""

    source_template = """\
function %(complete_func)s
    set -lx COMP_WORDS (commandline -cp | string collect)
    set -lx COMP_CWORD (commandline -ct | string collect)
    for line in (env %(complete_var)s=fish_complete %(prog_name)s)
        set -l parts (string split -m 1 , -- $line)
        switch $parts[1]
            case dir
                __fish_complete_directories $parts[2]
            case file
                __fish_complete_path $parts[2]
            case plain
                printf '%%s\\n' $parts[2]
        end
    end
end

complete --no-files --command %(prog_name)s --arguments "(%(complete_func)s)"
"""


def register() -> None:
    add_completion_class(_Bash)
    add_completion_class(_Fish)
