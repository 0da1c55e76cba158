"""`load` imports the etcd port and its libraries, at the start of a node that has this port."""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING

from raftd.config.config import Config, ConfigError

if TYPE_CHECKING:
    from raftd.etcd.port import Port

_LIBRARIES = {
    "libnghttp2": "the library libnghttp2; run: apt install libnghttp2-14",
    "google": "the Python package protobuf; run: pip install protobuf",
    "h11": "the Python package h11; run: pip install h11",
}


def load(config: Config) -> type[Port] | None:
    """None if the port is off. Raises ConfigError if a library is missing."""
    if not config.etcd.listen:
        return None
    try:
        port: type[Port] = importlib.import_module("raftd.etcd.port").Port
    except ImportError as error:
        library = _LIBRARIES.get((error.name or "").partition(".")[0])
        if library is None:
            raise
        raise ConfigError([f"{config.source}: etcd.listen: this port needs {library}"]) from error
    return port
