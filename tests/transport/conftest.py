import pytest

from tests.certificates import needs_openssl
from tests.transport import wire


@pytest.fixture(params=["tcp", pytest.param("tls+tcp", marks=[needs_openssl, pytest.mark.long])])
def each_scheme(request, monkeypatch):
    """Runs a test without and with TLS. The peer must be called "a"."""
    monkeypatch.setattr(wire, "SCHEME", request.param)
