"""Celery with late acknowledgements, through `sentinel://`."""

from datetime import UTC, datetime
from importlib import import_module

from bench.libraries import program

_VISIBILITY_S = 3 * program.DUE_EVERY_S
_PROCESSES = 2


def main(given: program.ProgramArguments) -> None:
    broker = ";".join(f"sentinel://127.0.0.1:{port}" for port in given.sentinels)
    app = import_module("celery").Celery(broker=broker)
    app.conf.update(
        broker_transport_options={
            "master_name": program.MASTER,
            "visibility_timeout": _VISIBILITY_S,
        },
        task_acks_late=True,
        worker_prefetch_multiplier=given.end if given.role == "stall" else 4,
    )
    task = app.task(program.run, name="run", lazy=False)

    def add(job: int, due: float | None) -> None:
        task.apply_async([job], eta=due and datetime.fromtimestamp(due, UTC))

    if given.role == "add":
        program.add_jobs(given, add)
        return
    if given.role == "stall":
        import_module("celery.signals").task_received.connect(
            lambda request, **_: program.record("taken", request.args[0]), weak=False
        )
    processes = 1 if given.role == "stall" else _PROCESSES
    app.worker_main(
        [
            *("worker", "--hostname", program.worker_name()),
            *("--pool", "prefork", "--concurrency", str(processes)),
            *("--without-gossip", "--without-mingle", "--without-heartbeat"),
        ]
    )


if __name__ == "__main__":
    main(program.assignment())
