"""`Reload`: reloads the log levels and the certificates, after SIGHUP or `raftctl reload`."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable

import trio

from raftd.config import config as configuration
from raftd.config import credentials
from raftd.config.config import Config, ConfigError
from raftd.config.credentials import CredentialsError
from raftd.daemon.systemd import ServiceManager
from raftd.errors import Refused
from raftd.journal import levels as logs
from raftd.scheduler.scheduler import Scheduler
from raftd.transport.transport import Transport

log = logging.getLogger("raftd.daemon")


class Reload:
    """A thread reads the files. One reload runs at a time, so the newest files take effect last."""

    def __init__(
        self, scheduler: Scheduler, config: Config, manager: ServiceManager, transport: Transport
    ) -> None:
        self._scheduler = scheduler
        self._config = config
        self._manager = manager
        self._transport = transport
        self._lock = trio.Lock()
        self.ports: list[Callable[[], Awaitable[None]]] = []

    def in_background(self) -> None:
        """Start a reload, and log its failure."""

        async def reload() -> None:
            try:
                await self.now()
            except Refused as error:
                log.error("%s", error)  # noqa: TRY400 - a message for the administrator

        self._scheduler.in_task(reload)

    async def now(self) -> None:
        """Reload. Raises Refused, and keeps the old levels or certificates, for an invalid file."""
        async with self._lock:
            self._manager.reloading()
            try:
                config = await self._scheduler.in_thread(configuration.load, self._config.source)
                logs.configure(config.log)
                await self._renew()
                for reload_port in self.ports:
                    await reload_port()
            except (ConfigError, logs.LogSpecError) as error:
                raise Refused(f"cannot reload, keeping the old log levels: {error}") from error
            except CredentialsError as error:
                raise Refused(f"cannot reload, keeping the old certificates: {error}") from error
            finally:
                self._manager.ready()
        log.info("log levels are now %s", config.log)

    async def _renew(self) -> None:
        """Load the certificate files again for connections to peers. Raises CredentialsError."""
        if self._config.tls is None:
            return
        own = await self._scheduler.in_thread(credentials.load, self._config.tls, self._config.name)
        if own.untimely:
            raise CredentialsError(f"{own.file}: {own.untimely}")
        self._transport.renew(own)
