"""Reads certificates or revocation lists from a PEM file named on the command line."""

from __future__ import annotations

from raftctl.parsing import arguments
from raftd import pem
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure


def read(file: str, kind: str, remedy: str, code: ExitCode = ExitCode.USAGE) -> str:
    """Return the blocks of this kind in canonical form, which daemons of all releases accept.

    Nothing else is returned, so a private key in the same file is not sent. Raises Failure."""
    try:
        return pem.extract(arguments.value(None, file, base64=False), kind)
    except pem.PemError as error:
        raise Failure(f"{file} {error}: {remedy}", code) from None
