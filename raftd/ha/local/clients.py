"""`clients_in`: finds the commands that have another daemon start a workload, such as `docker run`.

The workload of such a client does not run in the control group of the client's service, so killing
the service does not end it. The search is textual. It can miss a client, so it only decides what
is reported and which stop commands are spared, never what is killed.
"""

from __future__ import annotations

import re
from typing import NamedTuple

_PROGRAMS = "docker-compose|docker|podman-compose|podman|nerdctl|ctr|virsh|machinectl|incus|lxc"
_CALL = (
    r"(?<![^\s\"'(\[;&|`])"  # the beginning of a word
    r"(?:\S*/s?bin/)?"  # an optional directory
    rf"({_PROGRAMS})(?=[\s\"'])"  # the program
    r"([^;&|\n]*)"  # its arguments, up to the end of the command
)
_WORD = r"[^\s\"'()\[\],=`]+"
"""An argument in a shell command or a Python list. `--name=value` counts as two words."""
_COMMENT_LINE = r"(?m)^\s*#.*"
_CREATE_A_CONTAINER = {
    *("docker run", "docker create", "podman run", "podman create"),
    *("nerdctl run", "nerdctl create"),
}
"""The calls that choose the container's slice on their command line."""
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
        """Return the call without its arguments, such as "docker run" or "docker compose up"."""
        before_verb = self.words[: self.words.index(self.verb)]
        if "compose" in before_verb:
            return f"{self.program} compose {self.verb}"
        return f"{self.program} {self.verb}"

    def option(self, name: str) -> str:
        """Return the word after the long option `name`, or an empty string if there is none."""
        if name not in self.words[:-1]:
            return ""
        return self.words[self.words.index(name) + 1]

    @property
    def stays_in_service(self) -> bool:
        """Whether Podman keeps the container in the control group of the calling service."""
        return self.program == "podman" and self.option("--cgroups") in {"split", "disabled"}

    @property
    def slice(self) -> str | None:
        """The slice of the new container, which is empty for the engine's default. None if the
        command line does not determine it, because a file, a pod or a variable does."""
        if str(self) not in _CREATE_A_CONTAINER or self.option("--pod"):
            return None
        parent = self.option("--cgroup-parent")
        if "$" in parent:
            return None
        if not parent and any(word.startswith("$") for word in self.words):
            return None  # A variable such as $OPTIONS may contain --cgroup-parent.
        return parent


def clients_in(text: str) -> list[Client]:
    """Return the calls that start a workload, from a command line or a script."""
    if not any(program in text for program in _PROGRAMS.split("|")):
        return []
    text = re.sub(_COMMENT_LINE, "", text)
    text = text.replace("\\\n", " ")  # Join continued lines.
    clients = []
    for program, arguments in re.findall(_CALL, text):
        words = tuple(re.findall(_WORD, arguments))
        verbs = [word for word in words if word in _STARTS or word in _OTHER_VERBS]
        if verbs and verbs[0] in _STARTS:
            clients.append(Client(program, verbs[0], words))
    return clients
