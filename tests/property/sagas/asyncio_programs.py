"""Random programs whose tasks also use events, queues, locks, futures, `wait` and timeouts."""

from tests.property.sagas.programs import SECONDS, Program

_TASKS = "tasks = [asyncio.create_task(each(ctx, at)) for each in ({a}, {b}, {c})]\n"
_JOIN = "await asyncio.gather(*tasks)"
_CONSTRUCTS = (
    """event = asyncio.Event()
async def setter():
    await {a}(ctx, at)
    event.set()
async def waiter():
    try:
        await asyncio.wait_for(event.wait(), {maybe})
    except TimeoutError:
        note(at, "{a} is late")
    await {b}(ctx, at)
await asyncio.gather(waiter(), setter())""",
    """queue = asyncio.Queue(1)
async def producer(part):
    await part(ctx, at)
    await queue.put(part.__name__)
async def consumer():
    note(at, await queue.get())
    await {c}(ctx, at)
    note(at, await queue.get())
await asyncio.gather(producer({a}), consumer(), producer({b}))""",
    """lock = asyncio.{lock}
async def holder(part):
    async with lock:
        await part(ctx, at)
await asyncio.gather(*map(holder, ({a}, {b}, {c})))""",
    """future = asyncio.get_running_loop().create_future()
task = asyncio.create_task({a}(ctx, at))
task.add_done_callback(lambda _: future.done() or future.set_result(None))
await future
await asyncio.shield(task)""",
    _TASKS
    + """done, pending = await asyncio.wait(tasks, timeout={maybe}, return_when="{when}")
note(at, [[tasks.index(each) for each in some] for some in (done, pending)])
for each in pending:
    each.cancel()
await asyncio.gather(*pending, return_exceptions=True)
await asyncio.gather(*done)""",
    _TASKS
    + """try:
    for each in asyncio.as_completed(tasks, timeout={maybe}):
        await each
        note(at, [task.done() for task in tasks])
except TimeoutError:
    note(at, "{a} or another is late")
"""
    + _JOIN,
    """try:
    async with asyncio.timeout({seconds}) as limit:
        await {a}(ctx, at)
        limit.reschedule(asyncio.get_running_loop().time() + {seconds})
        await {b}(ctx, at)
except* TimeoutError:
    note(at, "{a} is late")""",
    """try:
    await asyncio.wait_for({a}(ctx, at), {seconds})
except* TimeoutError:
    note(at, "{a} is late")""",
)


class AsyncioSaga(Program):
    def _statement(self, depth):
        rng = self._rng
        if not depth or rng.random() < 0.4:
            return super()._statement(depth)
        text, seconds = rng.choice(_CONSTRUCTS), rng.choice(SECONDS)
        text = text.format(
            **{name: self._helper(depth) for name in "abc" if f"{{{name}}}" in text},
            seconds=seconds,
            maybe=rng.choice((seconds, None)),
            lock=rng.choice(("Lock()", "Semaphore(2)", "Condition()")),
            when=rng.choice(("FIRST_COMPLETED", "FIRST_EXCEPTION", "ALL_COMPLETED")),
        )
        return [f"await {self._define(f'part{next(self._numbers)}', text.splitlines())}(ctx, at)"]


class TracedProgram(AsyncioSaga):
    """`main` is a plain coroutine without undos, which notes what it sees in the list `at`."""

    def __init__(self, rng):
        super().__init__(rng, ())

    def _define(self, name, lines, decorator=""):
        return super()._define(name, lines[:-1] if name == "main" else lines)

    def _effect(self, kind, depth):
        number, seconds = next(self._numbers), self._rng.choice(SECONDS)
        work = self._rng.choice(
            (
                f"step(bank.transaction, str(len(at)), {seconds})",
                f"step(bank.flaky, str(len(at)), {seconds})",
                "step(bank.charge, str(len(at)))",
                "call(async_job, str(len(at)))",
                "receive('message')",
            )
        )
        return [f"note(at, {number})", f"note(at, ({number}, await ctx.{work}))"]
