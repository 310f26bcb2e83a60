"""The exit code of `flo node --processes`."""

import signal

import pytest

from cluster.assembly.machine import LocalMemberIndexes
from cluster.config.node import NodeConfig
from flo.cli.machine import NodeProcessSupervisor


class Ended:
    ready = True

    def __init__(self, exit_code):
        self.exit_code = exit_code

    def terminate(self):
        pass


@pytest.mark.parametrize(("ending", "code"), [(-signal.SIGTERM, 0), (-signal.SIGKILL, 3), (3, 3)])
async def test_its_own_signal_to_a_member_that_is_exiting_is_no_failure(tmp_path, ending, code):
    config = NodeConfig(tmp_path, listen="127.0.0.1:9")
    supervisor = NodeProcessSupervisor(config, LocalMemberIndexes([0], []), [], lambda _: None)
    supervisor._members[0] = Ended(ending)

    async def run_until_stopped(*_):
        supervisor._stop(0)

    supervisor._run_once = run_until_stopped
    await supervisor._keep(0)
    assert supervisor._code == code
