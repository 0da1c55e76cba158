"""The global options that every raftctl command accepts, and the layout of the help.

`Command` and `Group` accept the global options both before and after the command's name. If an
option is given twice, the last value wins.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Mapping
from importlib import import_module
from typing import Any

import click
from click.shell_completion import CompletionItem

from raftctl.output.command_connection import CommandConnection
from raftctl.parsing import suggestions
from raftd import quantities
from raftd.client import discovery
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.cluster.connection import DEFAULT_TIMEOUT
from raftd.interrupts import ExitOnInterrupt

SETTINGS: dict[str, Any] = {"help_option_names": ["-h", "--help"], "max_content_width": 80}
pass_connection = click.make_pass_decorator(CommandConnection, ensure=True)


def duration(text: str, low: str = "1ms", high: str = "1d") -> float:
    try:
        seconds = float(text)  # also 1e-3
    except ValueError:
        try:
            seconds = quantities.duration_s(text)
        except ValueError as error:
            raise click.BadParameter(str(error)) from None
    if not quantities.duration_s(low) <= seconds <= quantities.duration_s(high):  # or it is NaN
        raise click.BadParameter(f"{text!r} is not a duration from {low} to {high}.")
    return seconds


def _keep(ctx: click.Context, option: click.Parameter, value: Any) -> None:
    if value is not None and option.name is not None:
        setattr(ctx.ensure_object(CommandConnection), option.name, value)


def _complete_nodes(
    _ctx: click.Context, _option: click.Parameter, incomplete: str
) -> list[CompletionItem]:
    return [CompletionItem(name) for name in discovery.nodes() if name.startswith(incomplete)]


def _global_options() -> list[click.Option]:
    return [
        click.Option(
            ["--node"],
            metavar="NAME",
            help="Connect to the node NAME on this host.",
            shell_complete=_complete_nodes,
            callback=_keep,
            expose_value=False,
        ),
        click.Option(
            ["--socket"],
            metavar="PATH",
            help=f"Connect to the node at this socket. [env: {discovery.VARIABLE}]",
            type=click.Path(),
            callback=_keep,
            expose_value=False,
        ),
        click.Option(
            ["-o", "--output"],
            type=click.Choice(["table", "json"], case_sensitive=False),
            help="Print a table (default), or one JSON object per line.",
            callback=_keep,
            expose_value=False,
        ),
        click.Option(
            ["--timeout"],
            type=duration,
            metavar="TIME",
            help=f"Time out after TIME (default: {DEFAULT_TIMEOUT:g}s).",
            callback=_keep,
            expose_value=False,
        ),
    ]


class _WithGlobalOptions(click.Command):
    """A command with the global options. `examples` and `notes` end its help."""

    def __init__(self, *args: Any, examples: str = "", notes: str = "", **kwargs: Any) -> None:
        kwargs["context_settings"] = SETTINGS | kwargs.get("context_settings", {})
        super().__init__(*args, **kwargs)
        self._examples = examples
        self._notes = notes
        self._global = _global_options()
        self.params.extend(self._global)

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        shared = {id(option) for option in self._global}
        own = [
            param
            for param in self.get_params(ctx)
            if isinstance(param, click.Option) and id(param) not in shared
        ]
        for title, params in (("Options", own), ("Global options", self._global)):
            all_records = [param.get_help_record(ctx) for param in params]
            records = [record for record in all_records if record]  # A hidden option has none.
            if records:
                with formatter.section(title):
                    formatter.write_dl(records)
        if isinstance(self, click.Group):  # last, because a terminal shows the end of a long help
            self.format_commands(ctx, formatter)

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        if self._examples:
            with formatter.section("Examples"):
                for line in self._examples.strip().splitlines():
                    formatter.write(f"  {line.strip()}\n")
        if self._notes:
            formatter.write(f"\n{self._notes}\n")


class Command(_WithGlobalOptions):
    """A raftctl command without subcommands."""


class WrapperCommand(Command):
    """A command with the arguments NAME COMMAND...

    Everything after the first word of COMMAND belongs to COMMAND, including options, with or
    without "--"."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if ctx.resilient_parsing:  # the shell completes a word
            return super().parse_args(ctx, args)
        ctx.allow_interspersed_args = False  # options end at the next argument
        before, rest = self._split(ctx, args)
        if before[-1:] == ["--"]:
            raise click.UsageError("NAME is missing: specify it before --.", ctx)
        if rest:
            name, *others = rest
            between, command = self._split(ctx, others)
            if between[-1:] == ["--"]:
                between.pop()
            args = [*before, *between, "--", name, *command]
        return super().parse_args(ctx, args)

    def _split(self, ctx: click.Context, args: list[str]) -> tuple[list[str], list[str]]:
        """Split `args` into the leading options and the rest."""
        parameters = self.get_params(ctx)
        only_options = click.Command(
            self.name,
            params=[each for each in parameters if isinstance(each, click.Option)],
            add_help_option=False,
        )
        _, rest, _ = only_options.make_parser(ctx).parse_args(list(args))
        begin = len(args) - len(rest)
        return args[:begin], args[begin:]


class Group(_WithGlobalOptions, click.Group):
    """A group of commands. `lazy` names modules and objects that are imported when needed.

    `sections` lists all commands below their headings in the help. Decorated commands are
    `Command`s.
    """

    command_class = Command
    _lazy: Mapping[str, str]

    def __init__(
        self,
        *args: Any,
        lazy: Mapping[str, str] | None = None,
        sections: Mapping[str, Collection[str]] | None = None,
        **kwargs: Any,
    ) -> None:
        kwargs.setdefault("no_args_is_help", False)
        super().__init__(*args, **kwargs)
        self._lazy = lazy or {}
        self.sections = sections or {}

    def main(self, *args: Any, **kwargs: Any) -> Any:
        if "_RAFTCTL_COMPLETE" in os.environ:
            from raftctl.parsing import shells  # noqa: PLC0415 - 1 ms for every command

            shells.register()
        return super().main(*args, **kwargs)

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if not args and not self.invoke_without_command and not ctx.resilient_parsing:
            click.echo(ctx.get_help(), err=True)
            ctx.exit(ExitCode.USAGE)
        return super().parse_args(ctx, args)

    def invoke(self, ctx: click.Context) -> Any:
        try:
            return super().invoke(ctx)
        except KeyboardInterrupt:
            ctx.exit(ExitCode.INTERRUPTED)  # click would print an empty line

    def list_commands(self, ctx: click.Context) -> list[str]:
        return [*self._lazy, *self.commands]

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in self._lazy:
            return super().get_command(ctx, cmd_name)
        module, _, name = self._lazy[cmd_name].partition(":")
        with ExitOnInterrupt():
            command = getattr(import_module(module), name)
        assert isinstance(command, click.Command)
        return command

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        if not self.sections:
            super().format_commands(ctx, formatter)
            return
        width = max(map(len, self.list_commands(ctx)))
        for title, names in self.sections.items():
            rows = []
            for name in names:
                command = self.get_command(ctx, name)
                if command is not None:
                    summary = command.get_short_help_str(SETTINGS["max_content_width"])
                    rows.append((name.ljust(width), summary))
            with formatter.section(title):
                formatter.write_dl(rows)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        name = args[0]
        is_missing = not name.startswith("-") and self.get_command(ctx, name) is None
        if is_missing and not ctx.resilient_parsing:  # not while the shell completes a word
            ctx.fail(suggestions.no_command(ctx.command_path, args, self.list_commands(ctx)))
        return super().resolve_command(ctx, args)


def exactly_one(**given: object) -> str:
    """Return the name of the only argument that is not None or False. Raises click.UsageError."""
    names = [name for name, value in given.items() if value is not None and value is not False]
    if len(names) != 1:
        ways = " or ".join(_spelled(name) for name in given)
        raise click.UsageError(f"Specify exactly one of: {ways}.")
    return names[0]


def _spelled(name: str) -> str:
    return name if name.isupper() else "--" + name.replace("_", "-")
