import pytest

from raftd.transport import dialers, listening, peer, transport
from tests.raftd.transport import wire
from tests.support.certificates import needs_openssl


@pytest.fixture(autouse=True)
def _patient_timers(monkeypatch):
    """A busy machine can stall for longer than these limits of about a second. A test that is about
    one of them sets it again."""
    monkeypatch.setattr(peer, "DEAD_TIMEOUT", 10.0)
    monkeypatch.setattr(peer, "DIAL_TIMEOUTS", (10.0, 10.0))
    monkeypatch.setattr(dialers, "SETTLE_TIME", 10.0)
    monkeypatch.setattr(listening, "RESOLVE_TIMEOUT", 10.0)
    monkeypatch.setattr(transport, "PROBE_TIMEOUT", 10.0)


@pytest.fixture(params=["tcp", pytest.param("tls+tcp", marks=needs_openssl)])
def each_scheme(request, monkeypatch):
    """Runs a test without and with TLS. The peer must be called "a"."""
    monkeypatch.setattr(wire, "SCHEME", request.param)
