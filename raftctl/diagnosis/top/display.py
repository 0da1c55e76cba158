"""Displays the frames of `raftctl top`: redrawn on one screen (`live`) or in turn (`printed`)."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from functools import partial

from rich.console import Console, Group

from raftctl.diagnosis.top import view
from raftctl.diagnosis.top.terminal import Terminal
from raftctl.diagnosis.top.trends import Rates, Reading, between
from raftctl.output.printer import UNLIMITED, Printer
from raftd.ha.base.failure import Failure

_HISTORY = 500


def live(printer: Printer, readings: Iterable[Reading | Failure], interval: float) -> None:
    history: deque[Rates] = deque(maxlen=_HISTORY)

    def draw(reading: Reading | Failure, size: tuple[int, int]) -> Group:
        if isinstance(reading, Failure):
            return view.without_daemon(str(reading))
        return view.screen(reading, [*history], size, _blocks(printer))

    old = None
    with Terminal(_console(printer), printer.size) as terminal:
        for new in readings:
            if isinstance(old, Reading) and isinstance(new, Reading):
                history.append(between(old, new))
            else:
                history.append(Rates())
            old = new
            terminal.show(partial(draw, new), interval)


def printed(printer: Printer, frames: Iterable[tuple[Reading, Rates]]) -> None:
    history: deque[Rates] = deque(maxlen=_HISTORY)
    console = _console(printer)
    for reading, rates in frames:
        gap = [""] if history else []
        history.append(rates)
        size = console.width, UNLIMITED
        with console.capture() as captured:
            console.print(view.screen(reading, [*history], size, _blocks(printer)))
        printer.lines([*gap, *map(str.rstrip, captured.get().splitlines())])
        printer.flush()


def _console(printer: Printer) -> Console:
    return Console(
        force_terminal=printer.can_redraw,
        color_system="standard" if printer.colours else None,
        width=printer.size()[0],
    )


def _blocks(printer: Printer) -> str:
    return view.ASCII_BLOCKS if printer.symbols.ellipsis.isascii() else view.BLOCKS
