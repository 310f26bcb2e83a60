"""The worker and the caller of DBOS, which is installed apart and so imported by name."""

import signal
import threading
from collections.abc import Callable
from functools import partial
from importlib import import_module

from bench.runs import program

NAME = "bench"
"""Of the application, its version, its queue and its workflow."""


class DbosProgram:
    def __init__(self, given: program.ProgramArguments) -> None:
        self._given = given
        self._module = import_module("dbos")
        self._dbos = self._module.DBOS
        self._running = threading.local()

    def _launch(self) -> None:
        given, dbos = self._given, self._dbos
        self._instance = dbos(
            config={
                "name": NAME,
                "application_version": NAME,
                "executor_id": given.name,
                "system_database_url": given.address,
                "sys_db_pool_size": int(given.tuning["connections"]),
                "max_executor_threads": int(given.tuning["threads"]),
                "log_level": "WARNING",
            }
        )
        steps = self._steps()

        def workflow(ticket: str) -> str:
            self._running.ticket = ticket = steps(ticket)
            return ticket

        self._workflow = dbos.workflow(name=NAME)(workflow)
        dbos.launch()

    def _steps(self) -> Callable[[str], str]:
        """Registers what the workflow calls, and returns its body."""
        step = self._dbos.step(name="echo")(lambda ticket: ticket)

        def steps(ticket: str) -> str:
            for number in range(program.STEPS if self._given.workload == "function" else 0):
                ticket = step(ticket)
                if number == program.STEPS // 2:
                    self._dbos.sleep(program.SLEEP_S)
            return ticket

        return steps

    def work(self) -> None:
        self._launch()
        if self._given.workload != "call":
            self._notify_of_completions()
        self._dbos.register_queue(NAME, polling_interval_sec=float(self._given.tuning["poll_s"]))
        program.say_ready()
        signal.pause()

    def _notify_of_completions(self) -> None:
        """Wraps the private method that commits a result, in the thread of the workflow."""
        database = self._instance._sys_db
        store, notify = database.update_workflow_outcome, program.notifier(self._given.port)

        def watched(*arguments: object, **keywords: object) -> object:
            stored = store(*arguments, **keywords)
            notify(self._running.ticket)
            return stored

        database.update_workflow_outcome = watched

    def call(self) -> None:
        drive = self._enqueue if "workers" in self._given.tuning else self._run_here
        drive(program.CompletionCounter(self._given))

    def _enqueue(self, tally: program.CompletionCounter) -> None:
        given = self._given
        client = self._module.DBOSClient(system_database_url=given.address)
        start = partial(client.enqueue, {"queue_name": NAME, "workflow_name": NAME})
        if given.workload == "call":
            poll_s = float(given.tuning["result_poll_s"])
            tally.drive(start, lambda handle: handle.get_result(polling_interval_sec=poll_s))
        else:
            tally.drive(start, tally.receive)
        tally.save(len(client.list_workflows(name=NAME, status="SUCCESS")))
        client.destroy()

    def _run_here(self, tally: program.CompletionCounter) -> None:
        self._launch()
        if self._given.outstanding <= int(self._given.tuning["caller_threads"]):
            # With a thread for each unit, a plain call saves the hand-over to the executor.
            tally.drive(self._workflow, str)
        else:
            start = partial(self._dbos.start_workflow, self._workflow)
            tally.drive(start, lambda handle: handle.get_result())
        tally.save(len(self._dbos.list_workflows(name=NAME, status="SUCCESS")))
        self._dbos.destroy()


if __name__ == "__main__":
    _given = program.assignment()
    (DbosProgram.work if _given.role == "worker" else DbosProgram.call)(DbosProgram(_given))
