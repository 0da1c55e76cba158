"""`record` notes when a method is called, and with which arguments."""

from tests.raftd.api.elected import now


def record(monkeypatch, owner, method):
    """Return a list that receives the time and the arguments of each call of the method."""
    calls, original = [], getattr(owner, method)

    def recording(*args, **options):
        calls.append((now(), *args))
        return original(*args, **options)

    monkeypatch.setattr(owner, method, recording)
    return calls
