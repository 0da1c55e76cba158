"""Imports the etcd port and the metrics port at startup, only if they are enabled.

`etcd` and `metrics` return None for a disabled port, and raise ConfigError if a library is missing.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING, Any

from raftd.config.config import Config, ConfigError

if TYPE_CHECKING:
    from raftd.etcd.port import Port as EtcdPort
    from raftd.metrics.port import Port as MetricsPort

_LIBRARIES = {
    "libnghttp2": "the library libnghttp2; run: apt install libnghttp2-14",
    "google": "the Python package protobuf; run: pip install protobuf",
    "h11": "the Python package h11; run: pip install h11",
    "prometheus_client": "the Python package prometheus-client; run: pip install prometheus-client",
}


def etcd(config: Config) -> type[EtcdPort] | None:
    return _load(config, "etcd") if config.etcd.listen else None


def metrics(config: Config) -> type[MetricsPort] | None:
    return _load(config, "metrics") if config.metrics.listen else None


def _load(config: Config, name: str) -> Any:
    try:
        return importlib.import_module(f"raftd.{name}.port").Port
    except ImportError as error:
        library = _LIBRARIES.get((error.name or "").partition(".")[0])
        if library is None:
            raise
        raise ConfigError([f"{config.source}: {name}.listen: this port needs {library}"]) from error
