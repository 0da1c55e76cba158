"""Membership changes and waiting times for the tests that expect no election."""

TIMEOUTS_S = 8
"""Long enough for at least four election timeouts."""


async def change(leader, what):
    report = await leader.node.change_members(what, dry_run=False, force=False, timeout=10)
    assert report.index is not None
    return report.index
