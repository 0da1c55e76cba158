"""`raftctl clients key`: generates a client's key the same way that members generate theirs."""

from __future__ import annotations

import os
import re
from contextlib import ExitStack

import click

from raftctl.output.command_connection import CommandConnection
from raftctl.parsing.options import Command, pass_connection
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure


@click.command(cls=Command, examples="raftctl clients key patroni")
@click.argument("name")
@pass_connection
def key(connection: CommandConnection, /, name: str) -> None:
    """Generate a private key and certificate for a client.

    This creates NAME.key and NAME.pem in the current directory. NAME.pem is a self-signed
    certificate that is valid for 100 years. Register it with `raftctl clients add`.

    Run this command on the client's host, as the client's user, so that the private key never
    leaves that host. It does not require a running node.
    """
    import hashlib  # noqa: PLC0415 - these add 20 ms to the help and to `raftctl clients`
    import ssl  # noqa: PLC0415

    from raftd.config import credentials, openssl  # noqa: PLC0415

    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._@-]{0,63}", name):
        raise click.UsageError(
            "NAME must be 1 to 64 letters, digits and . _ @ -, and begin with a letter or digit."
        )
    try:
        certificate, secret = openssl.self_signed(name)
    except credentials.CredentialsError as error:
        raise Failure(str(error)) from None
    key_file, cert_file = f"{name}.key", f"{name}.pem"
    _create((key_file, 0o600, secret), (cert_file, 0o644, ssl.DER_cert_to_PEM_cert(certificate)))
    fingerprint = hashlib.sha256(certificate).hexdigest()
    if connection.json:
        files = {"key_file": key_file, "cert_file": cert_file}
        connection.printer.json({"name": name, **files, "fingerprint": fingerprint})
    else:
        connection.printer.lines(
            [
                (
                    f"created {key_file} and {cert_file} ({fingerprint[:16]}); next, run as root"
                    " on a member:"
                ),
                f"  raftctl clients add {name} {cert_file} --write PREFIX",
            ]
        )


def _create(*files: tuple[str, int, str]) -> None:
    """Create all of the files, given as (path, mode, text), or none of them. Raises Failure."""
    with ExitStack() as undo:
        for path, mode, text in files:
            try:
                handle = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
                undo.callback(os.unlink, path)
                with os.fdopen(handle, "w") as file:
                    file.write(text)
                    file.flush()
                    os.fsync(handle)
            except FileExistsError:
                message = f"{path} already exists: move it away, or choose another name"
                raise Failure(message, ExitCode.REFUSED) from None
            except OSError as error:
                raise Failure(f"cannot write {path}: {error.strerror}") from None
        undo.pop_all()
