"""The worker and the caller of Celery, which is installed apart and so imported by name."""

from importlib import import_module

from bench.runs import program


def _echo(ticket: str) -> str:
    return ticket


def _wait_after_writes(replicas: str) -> None:
    """Celery cannot send WAIT, so redis-py does it after each command or pipeline that writes. Its
    pool gives one thread the connection that it has used last."""
    client = import_module("redis.client")
    command, pipeline = client.Redis.execute_command, client.Pipeline.execute

    def execute_command(self: object, *words: object, **options: object) -> object:
        reply = command(self, *words, **options)
        if words[0] in ("LPUSH", "SET", "SETEX"):
            command(self, "WAIT", replicas, 0)
        return reply

    def execute(self: object, *arguments: object, **options: object) -> object:
        replies = pipeline(self, *arguments, **options)
        pool = vars(self)["connection_pool"]
        connection = pool.get_connection()
        connection.send_command("WAIT", replicas, 0)
        connection.read_response()
        pool.release(connection)
        return replies

    client.Redis.execute_command, client.Pipeline.execute = execute_command, execute


class _CeleryProgram:
    def __init__(self, given: program.ProgramArguments) -> None:
        self._given = given
        if "replicas" in given.tuning:
            _wait_after_writes(given.tuning["replicas"])
        self._celery = import_module("celery")
        self._app = self._celery.Celery(broker=f"{given.address}/0", backend=f"{given.address}/1")
        self._app.conf.update(
            task_acks_late=True,
            task_reject_on_worker_lost=True,
            worker_prefetch_multiplier=int(given.tuning["prefetch"]),
            worker_disable_rate_limits=True,
            broker_pool_limit=max(10, int(given.tuning["caller_threads"])),
        )
        self._app.set_default()
        self._step = self._app.task(_echo, name="step", lazy=False)
        self._last = self._app.task(_echo, name="last", lazy=False)

    def work(self) -> None:
        given, signals = self._given, import_module("celery.signals")
        if given.workload != "call":
            notify = program.notifier(given.port)
            # Celery sends this signal after it has stored the result.
            signals.task_success.connect(
                lambda result, **_: notify(result), sender=self._last, weak=False
            )
        signals.worker_ready.connect(lambda **_: program.say_ready(), weak=False)
        self._app.worker_main(
            [
                *("worker", "--hostname", given.name, "--pool", given.tuning["pool"]),
                *("--concurrency", given.tuning["concurrency"]),
                *("--without-gossip", "--without-mingle", "--without-heartbeat"),
            ]
        )

    def call(self) -> None:
        tally, workload = program.CompletionCounter(self._given), self._given.workload
        if workload == "call":
            tally.drive(self._last.delay, lambda result: result.get(program.PATIENCE_S))
        else:
            tally.drive(self._chain if workload == "function" else self._job, tally.receive)
        results = self._app.backend.client.dbsize()
        tally.save(results / (program.STEPS if workload == "function" else 1))

    def _job(self, ticket: str) -> None:
        self._last.delay(ticket)

    def _chain(self, ticket: str) -> None:
        middle = [self._step.s() for _ in range(program.STEPS - 2)]
        self._celery.chain(self._step.s(ticket), *middle, self._last.s()).delay()


if __name__ == "__main__":
    _given = program.assignment()
    (_CeleryProgram.work if _given.role == "worker" else _CeleryProgram.call)(
        _CeleryProgram(_given)
    )
