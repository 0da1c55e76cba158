"""A new member must not act as the earlier member that had its name."""

import trio

from raftd.raft.changes import AddMember, RemoveMember
from raftd.raft.state import Role, Settings
from tests.raftd.node.cluster import running, until
from tests.raftd.node.undisturbed import TIMEOUTS_S, change


async def test_a_member_with_a_reused_name_does_not_elect_itself_while_it_replays_the_log(
    autojump_clock, tmp_path
):
    """The log of a cluster that grew from n1 begins with n1 as the only voter."""
    slowly = Settings(max_append_bytes=1000, max_in_flight=1)
    async with running(tmp_path, 1, raft=slowly) as cluster:
        old = await cluster.leader()
        index = await change(old, AddMember("n2", "tcp://127.0.0.1:2"))
        for _ in range(100):
            await old.put("a", "x" * 1000)
        await cluster.join("n2", index)
        await until(lambda: old.node.core.state.committed_configuration.is_voter("n2"))
        await change(old, RemoveMember("n1"))
        leader = await cluster.leader(among=["n2"])
        await cluster.crash("n1")
        old.directory.rename(tmp_path / "old")

        await cluster.join("n1", await change(leader, AddMember("n1", "tcp://127.0.0.1:1")))
        new = cluster["n1"]
        while new.node.core.state.log.last_index < index:
            await new.node.core.progressed.park()
        cluster.network.isolate("n1", ["n2"])
        await trio.sleep(TIMEOUTS_S)
        assert new.node.core.state.configuration.voters == ("n1",)
        assert (leader.role, new.role) == (Role.LEADER, Role.FOLLOWER)
