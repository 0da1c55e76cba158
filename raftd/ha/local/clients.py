"""`clients_in`: finds the commands that have another daemon start a workload, such as `docker run`.

The workload of such a client does not run in the control group of the client's service, so killing
the service does not end it. The search is textual. It can miss a client, so it only decides what
is reported and which stop commands are spared, never what is killed.
"""

from __future__ import annotations

import re
from typing import NamedTuple

_PROGRAMS = "docker-compose|docker|podman-compose|podman|nerdctl|virsh|machinectl|incus|lxc"
_CALL = rf"(?<![^\s\"'(\[;&|`])(?:\S*/s?bin/)?({_PROGRAMS})(?=[\s\"'])([^;&|\n]*)"
"""A program by its name or its path, and its arguments."""
_STARTS = {"run", "create", "start", "restart", "up", "play", "restore", "resume"}
_OTHER_VERBS = {
    *("exec", "pull", "build", "stop", "kill", "rm", "down", "logs", "wait", "inspect", "cp"),
    *("image", "network", "volume", "secret", "service", "stack"),
}
"""Verbs that start nothing. Later words are not verbs, as in `docker network create`."""


class Client(NamedTuple):
    """One call of a client. `words` are all its arguments."""

    program: str
    verb: str
    words: tuple[str, ...]

    def __str__(self) -> str:
        compose = " compose" if "compose" in self.words[: self.words.index(self.verb)] else ""
        return f"{self.program}{compose} {self.verb}"

    def option(self, name: str) -> str:
        """Return the value of a long option, or an empty string."""
        return self.words[self.words.index(name) + 1] if name in self.words[:-1] else ""

    @property
    def stays_in_service(self) -> bool:
        """Whether Podman keeps the container in the control group of the calling service."""
        return self.program == "podman" and self.option("--cgroups") in {"split", "disabled"}

    @property
    def slice(self) -> str | None:
        """The slice of the new container, which is empty for the engine's default. None if the
        command line does not determine it, because a file or a variable does."""
        creates = str(self) in {
            f"{program} {verb}"
            for program in ("docker", "podman", "nerdctl")
            for verb in ("run", "create")
        }
        named = self.option("--cgroup-parent")
        is_hidden = "$" in named or (not named and any(each[0] == "$" for each in self.words))
        return named if creates and not is_hidden and not self.option("--pod") else None


def clients_in(text: str) -> list[Client]:
    """Return the calls that start a workload, from a command line or a script."""
    if not any(each in text for each in _PROGRAMS.split("|")):
        return []
    text = re.sub(r"(?m)^\s*#.*", "", text).replace("\\\n", " ")
    found = []
    for program, arguments in re.findall(_CALL, text):
        words = tuple(re.findall(r"[^\s\"'()\[\],=`]+", arguments))
        verb = next((each for each in words if each in _STARTS | _OTHER_VERBS), "")
        if verb in _STARTS:
            found.append(Client(program, verb, words))
    return found
