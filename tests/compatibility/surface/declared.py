"""Prints what the tree in the working directory declares in public, one fact on each line."""

import inspect
import re
from pathlib import Path

import click
import varlink

import raftctl.cli
import raftd.cli
from raftd import client, errors, findings
from raftd.api.metrics import families
from raftd.config.config import TABLES
from raftd.etcd import methods
from raftd.exit_status import ExitStatus
from raftd.ha.base.exit_codes import ExitCode
from raftd.journal import events, levels


def commands(command, name):
    yield name
    arguments = [each for each in command.params if isinstance(each, click.Argument)]
    for each in command.params:
        is_argument = each in arguments
        words = [f"argument {arguments.index(each) + 1}"] if is_argument else each.opts
        values = 0 if getattr(each, "is_flag", False) else each.nargs
        for word in (*words, *each.secondary_opts):
            yield f"{name} {word}" + " VALUE" * (0 if is_argument else values)
        if each.multiple or each.nargs < 0:
            yield f"{name} {words[-1]} repeats"
        if each.required:
            yield f"{name} needs {words[-1]}"
        for choice in getattr(each.type, "choices", ()):
            yield f"{name} {words[-1]}={choice}"
    if isinstance(command, click.Group):
        context = click.Context(command)
        for word in command.list_commands(context):
            yield from commands(command.get_command(context, word), f"{name} {word}")


def settings():
    for header, table in TABLES.items():
        prefix = f"{header}." if header else ""
        yield from (f"setting {prefix}{name}" for name in table)
    yield from (f"log level {name}" for name in levels.LEVELS)
    for name in (*levels.MODULES, *levels.EARLIER_MODULES):
        levels.parse(f"{name}=debug")
        yield f"log module {name}"


def system():
    for program, statuses in (("raftd", ExitStatus), ("raftctl", ExitCode)):
        yield from (f"status {program} {each.value} {each.name}" for each in statuses)
        for file in Path(program).rglob("*.py"):
            for name in re.findall(r'"(RAFT(?:D|CTL)?_[A-Z_]+)"', file.read_text()):
                yield f"variable {name}"
    for event, number in events.MESSAGE_IDS.items():
        yield f"journal {event} {number}"
    for file in Path("debian").iterdir():  # named as dh_installsystemd(1) expects
        if unit := re.fullmatch(r"raftd(@?)(?:\.(.+))?\.(service|timer|target|socket)", file.name):
            yield f"unit {unit[2] or 'raftd'}{unit[1]}.{unit[3]}"


def names():
    """What alerts, scripts and etcd's clients look for."""
    yield from (f"finding {code}" for code in findings.CODES)
    yield from (f"failure {code}" for code in errors.Code)
    yield from (f"metric raftd_{name}" for name in families.HELP)
    for method in methods.METHODS:
        yield f"etcd {methods.grpc_path(method)}"
        yield from (f"etcd /v3/{path}" for path in method.paths.split())


def interfaces():
    for file in Path("raftd").rglob("io.raftd.*.varlink"):
        interface = varlink.Interface(file.read_text())
        for word, member in interface.members.items():
            name = f"varlink {interface.name}.{word}"
            if hasattr(member, "in_type"):
                yield from fields(interface, member.in_type, f"{name} in", is_input=True)
                yield from fields(interface, member.out_type, f"{name} out")
            elif type(member).__name__ == "_Error":
                yield from fields(interface, member.type, f"{name} error")


def fields(interface, kind, name, *, is_input=False):
    match type(kind).__name__:
        case "_Struct":
            yield name
            for word, each in kind.fields.items():
                yield from fields(interface, each, f"{name}.{word}", is_input=is_input)
                if is_input and type(each).__name__ != "_Maybe":
                    yield f"{name} needs {word}"
        case "_Enum":
            yield from (f"{name}={word}" for word in kind.fields)
        case "_CustomType":
            yield from fields(interface, interface.members[kind.name].type, name, is_input=is_input)
        case "_Maybe" | "_Array" | "_Dict" as wrapper:
            mark = {"_Array": "[]", "_Dict": "{}"}.get(wrapper, "")
            yield from fields(interface, kind.element_type, name + mark, is_input=is_input)
        case simple:
            yield f"{name}: {simple.strip('_').lower()}"


def library():
    for word in client.__all__:
        name, thing = f"python {word}", getattr(client, word)
        yield name
        if inspect.isclass(thing):
            yield from members(thing, name, client.__all__)
        elif inspect.isfunction(thing):
            yield from parameters(thing, name)


def members(thing, name, public):
    for base in thing.__mro__[1:-1]:
        if base.__name__ in public or base.__module__ == "builtins":
            yield f"{name} is a {base.__name__}"
    if name.endswith("Client") or hasattr(thing, "__match_args__"):  # programs construct these
        yield from parameters(thing, name)
    if hasattr(thing, "_fields"):
        yield f"{name} unpacks into {len(thing._fields)}"
    for base in (each for each in thing.__mro__ if each.__module__.startswith("raftd")):
        assigned = re.findall(r"self\.(\w+)(?::[^=\n]+)? = ", inspect.getsource(base))
        for word in (*vars(base), *inspect.get_annotations(base), *assigned):
            if re.fullmatch(r"[a-z]\w*|__a?(enter|exit|iter|next|bool)__", word):
                yield f"{name}.{word}"
                if word[0] != "_" and inspect.isroutine(method := getattr(thing, word, None)):
                    yield from parameters(method, f"{name}.{word}")


def parameters(function, name):
    given = (
        each for each in inspect.signature(function).parameters.values() if each.name != "self"
    )
    for number, each in enumerate(given, 1):
        if each.kind in {each.VAR_POSITIONAL, each.VAR_KEYWORD}:
            yield f"{name}({each.kind.description})"
            continue
        if each.kind != each.KEYWORD_ONLY:
            yield f"{name}({number}: {each.name})"
        if each.kind != each.POSITIONAL_ONLY:
            yield f"{name}({each.name}=)"
        if each.default is each.empty:
            yield f"{name} needs {each.name}"
        elif isinstance(each.default, bool):
            yield f"{name}({each.name}={each.default!r})"


if __name__ == "__main__":
    print(*commands(raftd.cli.cli, "command raftd"), sep="\n")
    print(*commands(raftctl.cli.root, "command raftctl"), sep="\n")
    print(*settings(), *system(), *names(), *interfaces(), *library(), sep="\n")
