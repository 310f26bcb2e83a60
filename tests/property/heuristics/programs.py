"""Random programs of ordinary asyncio that have only one right outcome, whatever the timing.

A program is a tree of parts. Each part ends with a step whose effect records what the part has
seen, and returns its number. So the right effects follow from the tree.
"""

from itertools import count
from random import Random
from textwrap import indent
from typing import NamedTuple

_HEAD = """import asyncio, contextlib, functools, logging
from flo import Context, StepError

RECOVERABLE, REGISTRY = (StepError, KeyError), []

class Order:
    def __init__(self):
        self.paid = asyncio.Event()
    @functools.lru_cache
    def price(self):
        return 5

@app.function
async def job(number: int) -> int:
    await asyncio.sleep(0.01 * (number % 7))
    return number
"""


class Kind(NamedTuple):
    """`a` and `b` are inner parts, and `n` is the part's number. In `seen`, all are numbers."""

    text: str
    seen: str = "{a}"
    sent: tuple = ()
    """The messages that the part gets."""
    pages: int = 0
    """Its further effects."""
    editions: tuple = (1, 2)


def _joined(setup, wait, signal="event.set()"):
    work = f"async def work():\n    result = await {{a}}(ctx)\n    {signal}\n    return result"
    return Kind(f"{setup}\n{work}\ntask = asyncio.create_task(work())\n{wait}\nseen = await task")


def _late(text, **options):
    return Kind(f"try:\n{indent(text, '    ')}\nexcept TimeoutError:\n    seen = 0", "0", **options)


def _wrong(text, *, is_handled=True):
    """The message "x" precedes 7. Edition 1 skips nothing."""
    ask = "async def ask():\n    return await ctx.receive('m{n}', int)\nseen = 0\n"
    editions = (1, 2) if is_handled else (2,)
    return Kind(ask + text, "0" if is_handled else "7", ("x", 7), editions=editions)


_BOTH, _ASK = "[{a}, {b}]", "seen = await ctx.receive('m{n}', int)"
_TRY, _EVENT = f"try:\n    {_ASK}\n", "event = asyncio.Event()"
_TASKS = "tasks = [asyncio.create_task(each(ctx)) for each in ({a}, {b})]\n"
_ORDER = "order = Order()\nevent = order.paid\n"
KINDS = {
    "step": Kind("seen = await ctx.step(asyncio.sleep, 0.3, 1)", "1"),
    "call": Kind("seen = await ctx.call(job, 3)", "3"),
    "sleep": Kind("seen = await ctx.sleep(4)", "None"),
    "receive": Kind(_ASK, "7", (7,)),
    "sequence": Kind("seen = [await {a}(ctx), await {b}(ctx)]", _BOTH),
    "gather": Kind("seen = await asyncio.gather({a}(ctx), {b}(ctx))", _BOTH),
    "twins": Kind(
        """async def work(part):
    return await part(ctx)
seen = await asyncio.gather(work({a}), work({b}))""",
        _BOTH,
    ),
    "group": Kind(
        """async with asyncio.TaskGroup() as group:
    tasks = [group.create_task(each(ctx)) for each in ({a}, {b})]
seen = [each.result() for each in tasks]""",
        _BOTH,
    ),
    "first": Kind("await ctx.first({a}(ctx), ctx.receive('never'))\nseen = 1", "1"),
    "loop over done": Kind(
        _TASKS
        + """for task in (await asyncio.wait(tasks))[0]:
    await ctx.step(shop.effect, f"{n}/{{tasks.index(task)}}", None)
seen = [each.result() for each in tasks]""",
        _BOTH,
        pages=2,
    ),
    "event": _joined(_EVENT, "await event.wait()"),
    "queue": _joined("queue = asyncio.Queue()", "await queue.get()", "queue.put_nowait(1)"),
    "lru_cache": _joined(_ORDER + "order.price()", "await event.wait()"),
    "registry": _joined(_ORDER + "REGISTRY.append(order)", "await event.wait()"),
    "wait_for event": _joined(_EVENT, "await asyncio.wait_for(event.wait(), 900)"),
    "wait_for task": _joined(_EVENT, "await asyncio.wait_for(task, 900)"),
    "wait_for": Kind("seen = await asyncio.wait_for({a}(ctx), 900)"),
    "timeout": Kind("async with asyncio.timeout(900):\n    seen = await {a}(ctx)"),
    "local sleep": Kind("await asyncio.sleep(0.4)\nseen = await {a}(ctx)"),
    "polling": Kind(
        """task = asyncio.create_task({a}(ctx))
while not task.done():
    await asyncio.wait([task], timeout=0.7)
seen = task.result()"""
    ),
    "semaphore": Kind(
        """limit = asyncio.Semaphore(2)
async def limited(number):
    async with limit:
        return await ctx.call(job, number)
seen = sum(await asyncio.gather(*map(limited, range(8))))""",
        "28",
    ),
    "queue workers": Kind(
        """pages = asyncio.Queue()
async def work():
    while True:
        page = await ctx.call(job, await pages.get())
        await ctx.step(shop.effect, f"{n}/{{page}}", None)
        pages.task_done()
for page in range(4):
    pages.put_nowait(page)
tasks = [asyncio.create_task(work()) for _ in range(2)]
seen = await pages.join()
for task in tasks:
    task.cancel()""",
        "None",
        pages=4,
    ),
    "late step": _late("seen = await asyncio.wait_for(ctx.step(asyncio.sleep, 999, 1), 1)"),
    "late wait": _late(
        "async with asyncio.timeout(3):\n    seen = await ctx.receive('never')", editions=(2,)
    ),
    "late semaphore": _late(
        "seen = await asyncio.wait_for(shop.seats({n}).acquire(), 1)", editions=(2,)
    ),
    "late booking": Kind(
        """late = asyncio.Event()
async def work():
    try:
        await asyncio.wait_for(shop.seats({n}).acquire(), 1)
        await ctx.step(shop.effect, "booking", {n})
    except TimeoutError:
        late.set()
task = asyncio.create_task(work())
seen = await late.wait()""",
        "True",
        editions=(2,),
    ),
    "except StepError": _wrong(_TRY + "except StepError:\n    pass"),
    "except tuple": _wrong(_TRY + "except RECOVERABLE:\n    pass"),
    "except star": _wrong(_TRY + "except* StepError:\n    pass"),
    "except in caller": _wrong("try:\n    seen = await ask()\nexcept Exception:\n    pass"),
    "suppress": _wrong("with contextlib.suppress(*RECOVERABLE):\n    seen = await ask()"),
    "return_exceptions": _wrong(
        "seen = (await asyncio.gather(ask(), return_exceptions=True)).count(7)"
    ),
    "task.exception": _wrong(
        """await asyncio.wait([task := asyncio.create_task(ask())])
seen = 0 if task.exception() else task.result()"""
    ),
    "unhandled": _wrong(_ASK, is_handled=False),
    "log and raise": _wrong(
        _TRY + "except Exception:\n    logging.info('failed')\n    raise", is_handled=False
    ),
    "finally": _wrong(_TRY + "finally:\n    await ctx.step(asyncio.sleep, 0)", is_handled=False),
    "unhandled in first": _wrong(
        "await ctx.first(ask(), ctx.receive('never'))\nseen = 7", is_handled=False
    ),
    "hangs once": Kind("seen = await asyncio.wait_for(ctx.step(shop.hang_once, {n}), 1)", "1"),
}
_INNER = [name for name, kind in KINDS.items() if "{a}" in kind.text]
_PLAIN = ["step", "call", "sleep", "receive", "receive", "late step", "late wait"] * 4


class Program:
    """The kinds in `without` become a plain `receive`, and all else stays the same."""

    def __init__(self, seed, without=()):
        rng = self._rng = Random(seed)
        self.seed, self._without, self._numbers = seed, without, count(1)
        self.edition, self._shares_step = rng.choice((1, 2, 2)), rng.random() < 0.5
        self.source, self.kinds, self.effects, self.messages = _HEAD, set(), [], []
        self.result = [self._part(rng.choice((0, 1, 1, 2))) for _ in range(rng.randint(1, 2))]
        attempts = rng.choice((1, 5))
        if attempts > 1 and rng.random() < 0.3:  # Beside other tasks, it may fail the run.
            self.result.insert(rng.randint(0, 1), self._part(0, "hangs once"))
        self.result.append(self._part(0, "receive"))
        self.options = {"attempts": attempts, "backoff": 0.3}
        self.options["cached_runs"] = rng.choice((0, 0, 10))
        # Enough for all steps, but not for the waits.
        if rng.random() < 0.5 and "function timeout" not in without:
            self.options["timeout"] = 4 + next(self._numbers)
            self.kinds.add("function timeout")
        calls = ", ".join(f"await part{each}(ctx)" for each in self.result)
        self.source += f"\nasync def main(ctx):\n    return [{calls}]\n"
        self.deploy_s = rng.choice((0.2, 0.6, 2, 3, 7, 12))

    def plan(self):
        """What an execution needs."""
        names = ("seed", "edition", "source", "options", "messages")
        return {name: getattr(self, name) for name in names}

    def _part(self, depth, name=None):
        rng, number = self._rng, next(self._numbers)
        leaves = [it for it in KINDS if it not in (*_INNER, "hangs once")] + _PLAIN
        names = [it for it in (_INNER if depth else leaves) if self.edition in KINDS[it].editions]
        name, sent_s = name or rng.choice(names), rng.choice((0, 1, 5, 14, 14, 25))
        inner = {
            each: self._part(rng.randrange(depth))
            for each in "ab"
            if f"{{{each}}}" in KINDS[name].text
        }
        if name in self._without:
            name = "sequence" if len(inner) == 2 else "inner" if inner else "receive"
        kind = KINDS.get(name, Kind("seen = await {a}(ctx)"))
        self.kinds.add(name)
        self.messages += [(sent_s + 3 * at, f"m{number}", it) for at, it in enumerate(kind.sent)]
        self.effects.append((str(number), kind.seen.format(**inner)))
        self.effects += [(f"{number}/{page}", "None") for page in range(kind.pages)]
        text = kind.text.format(n=number, **{key: f"part{it}" for key, it in inner.items()})
        step = "shop.effect" if self._shares_step else f"effect{number}"
        if not self._shares_step:
            self.source += f"\nasync def {step}(*values):\n    return await shop.effect(*values)\n"
        text += f"\nreturn await ctx.step({step}, {number}, seen)"
        self.source += f"\nasync def part{number}(ctx):  # {name}\n{indent(text, '    ')}\n"
        return number
