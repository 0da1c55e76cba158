"""The `raftd` command, which sets up and runs nodes and provides tools for stopped nodes."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import click

from raftd import __version__
from raftd.config import places, say
from raftd.config.check_config import check_config
from raftd.daemon.run import run
from raftd.exit_status import MEANINGS, ExitStatus
from raftd.offline.export import export
from raftd.offline.inspect import inspect
from raftd.offline.recover import recover
from raftd.offline.repair_command import repair
from raftd.offline.restore import restore
from raftd.setup.certificates import certificates
from raftd.setup.cluster import cluster
from raftd.setup.init import init
from raftd.setup.join import join

_EXIT_STATUSES = "\n".join(f"  {status:2}  {meaning}" for status, meaning in MEANINGS.items())
_EPILOG = f"""\b
Exit statuses:
{_EXIT_STATUSES}

\b
Environment:
  RAFTD_LOG  Log levels, such as debug or info,raft=debug. Overrides `log`
             in the configuration. The modules are raft, node, storage,
             state, transport, varlink, http, etcd, daemon.
"""


class _Commands(click.Group):
    """A command group that exits with status 64 after a usage error, instead of click's 2.

    It also reports a missing home or working directory, which any command's paths can depend on."""

    def main(self, *args: Any, **kwargs: Any) -> Any:
        try:
            return super().main(*args, **kwargs)
        except SystemExit as ended:
            if ended.code == click.UsageError.exit_code:
                sys.exit(ExitStatus.USAGE)
            raise
        except places.NoHome as error:
            say.fail(str(error), ExitStatus.USAGE)
        except FileNotFoundError:
            if _has_working_directory():
                raise
            say.fail("the working directory was deleted; change to another one", ExitStatus.USAGE)


def _has_working_directory() -> bool:
    try:
        Path.cwd()
    except FileNotFoundError:
        return False
    return True


@click.group(
    cls=_Commands, epilog=_EPILOG, context_settings={"help_option_names": ["-h", "--help"]}
)
@click.version_option(__version__, prog_name="raftd", message="%(prog)s %(version)s")
def cli() -> None:
    """Raft consensus daemon with high availability for systemd services.

    These commands set up, run and recover the nodes of a cluster.

    \b
    Try it on one host, as any user:  raftd cluster --data-dir ~/raftd-demo
    Create a cluster, as root:        raftd init --tokens   (first host)
                                      raftd join            (other hosts)
    Operate a running cluster:        raftctl --help
    """


cli.add_command(run)
cli.add_command(cluster)
cli.add_command(init)
cli.add_command(join)
cli.add_command(certificates)
cli.add_command(check_config)
cli.add_command(inspect)
cli.add_command(repair)
cli.add_command(recover)
cli.add_command(restore)
cli.add_command(export)


def main() -> None:
    cli(prog_name="raftd")
