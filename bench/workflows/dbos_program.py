"""The workers and the caller of DBOS. In `steps`, each step is a workflow in a second queue."""

import signal
from collections.abc import Callable

from bench.runs import program
from bench.runs.dbos_program import NAME, DbosProgram
from bench.workflows.workloads import STEPS_BY_WORKLOAD

_ACTIONS = "actions"


class _DbosWorkflowProgram(DbosProgram):
    def _steps(self) -> Callable[[str], str]:
        given, dbos = self._given, self._dbos
        if given.workload == "steps":
            dbos.listen_queues([_ACTIONS if self._serves_actions else NAME])
            action = dbos.workflow(name="action")(lambda ticket: ticket)
            poll_s = float(given.tuning["result_poll_s"])

            def step(ticket: str) -> str:
                handle = dbos.enqueue_workflow(_ACTIONS, action, ticket)
                return str(handle.get_result(polling_interval_sec=poll_s))
        else:
            step = dbos.step(name="echo")(lambda ticket: ticket)

        def steps(ticket: str) -> str:
            for _ in range(STEPS_BY_WORKLOAD.get(given.workload, 0)):
                ticket = step(ticket)
            return ticket

        return steps

    @property
    def _serves_actions(self) -> bool:
        """The first worker runs the workflows."""
        return self._given.workload == "steps" and self._given.name != "worker-0"

    def work(self) -> None:
        if not self._serves_actions:
            super().work()
            return
        self._launch()
        self._dbos.register_queue(
            _ACTIONS, polling_interval_sec=float(self._given.tuning["poll_s"])
        )
        program.say_ready()
        signal.pause()


if __name__ == "__main__":
    _given = program.assignment()
    (_DbosWorkflowProgram.work if _given.role == "worker" else _DbosWorkflowProgram.call)(
        _DbosWorkflowProgram(_given)
    )
