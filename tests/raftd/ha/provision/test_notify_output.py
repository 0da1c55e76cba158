"""The output of a notify command goes to the journal without the command's credentials."""

import pytest

from raftd.ha.local.command import HookCommand, execute_redacted
from raftd.ha.provision import adding


@pytest.mark.system
def test_the_output_of_a_notify_command_has_no_password(capfd):
    hook, output = HookCommand(lambda: execute_redacted("echo token=s3cret >&2; exit 3")), ""
    for _ in adding.polls():
        output += capfd.readouterr().out
        if output and hook.has_exited():
            break
    hook.close()
    assert (output, hook.status) == ("token=***\n", 3)
