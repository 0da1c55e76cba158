"""The passwords and tokens of etcd clients survive a rolling upgrade from the previous release."""

from tests.compatibility.upgrade import passwords, site
from tests.compatibility.upgrade.history import PREVIOUS
from tests.compatibility.upgrade.live.checks import wait_until_equal
from tests.compatibility.upgrade.live.steps import lead_and_serve, restart, transfer_leadership
from tests.compatibility.upgrade.releases import CURRENT, raftctl
from tests.compatibility.upgrade.scenarios import cluster_of, wait_for_level
from tests.support.waiting import wait_until


def test_passwords_and_tokens_work_during_and_after_the_upgrade():
    with cluster_of(PREVIOUS, 3, etcd={"allow_no_certificate": True}) as cluster:
        site.form(PREVIOUS, cluster)
        site.admit_client(PREVIOUS, cluster)
        first, second, third = cluster
        wait_for_level(PREVIOUS, first)
        tokens = [passwords.admit(PREVIOUS, first)]

        def check_tokens():
            for node in cluster:
                for token in tokens:
                    passwords.check_token(node, token)

        for node in cluster:
            restart(cluster, node, CURRENT)  # Now it knows the tokens only from the store.
            check_tokens()
            transfer_leadership(PREVIOUS, node)
            tokens.append(passwords.log_in(node))
            check_tokens()
        wait_until_equal(cluster)
        tokens.append(passwords.log_in(second))
        check_tokens()
        lead_and_serve(PREVIOUS, cluster, first)

        with passwords.client(third) as stranger:
            outcome = stranger.outcome("Authenticate", name=passwords.NAME, password="another")
            assert outcome == passwords.WRONG_PASSWORD
        raftctl(PREVIOUS, first, f"clients add {passwords.NAME} --password", text="another")
        with passwords.client(first, tokens[0]) as login:
            wait_until(
                lambda: login.outcome("Range", key=b"/login/first") == passwords.INVALID_TOKEN,
                "the new password revokes the token of the previous release",
            )
