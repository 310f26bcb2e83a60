"""RQ with retries and its scheduler, on a connection of redis-py's `Sentinel`."""

from datetime import UTC, datetime
from importlib import import_module

from bench.libraries import program

_MAINTENANCE_S = 10
_JOB_TIMEOUT_S = 10
"""A job counts as abandoned a minute after this."""
_FUNCTION = "bench.libraries.rq_program.run"


def run(job: int) -> None:
    if program.assignment().role == "stall":
        program.record("taken", job)
    program.run(job)


def main(given: program.ProgramArguments) -> None:
    rq = import_module("rq")
    sentinel = import_module("redis").Sentinel([("127.0.0.1", port) for port in given.sentinels])
    queue = rq.Queue(connection=sentinel.master_for(program.MASTER, socket_timeout=None))

    def add(job: int, due: float | None) -> None:
        options = {"retry": rq.Retry(max=3), "job_timeout": _JOB_TIMEOUT_S}
        if due is None:
            queue.enqueue(_FUNCTION, job, **options)
        else:
            queue.enqueue_at(datetime.fromtimestamp(due, UTC), _FUNCTION, job, **options)

    if given.role == "add":
        program.add_jobs(given, add)
        return
    worker = rq.SimpleWorker(
        [queue],
        name=program.worker_name(),
        connection=queue.connection,
        maintenance_interval=_MAINTENANCE_S,
        # An idle worker does its maintenance when its pop ends, 15 s before this.
        worker_ttl=_MAINTENANCE_S + 15,
    )
    worker.work(with_scheduler=given.role == "work", logging_level="WARNING")


if __name__ == "__main__":
    main(program.assignment())
