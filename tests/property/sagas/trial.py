"""Runs one random saga with faults and an operator, and compares its end with the bank's ledger."""

import asyncio
from random import Random

from flo import App, Context, NonRetryableError, StepError, WaitTimeoutError
from tests.property.sagas.bank import Bank
from tests.property.sagas.programs import FORMS, SECONDS, Program
from tests.property.sagas.world import World, simulate

NAMES = {each.__name__: each for each in (Context, NonRetryableError, StepError, WaitTimeoutError)}
NAMES |= {"asyncio": asyncio, "note": lambda *_: None, "__name__": "shop"}


class Trial:
    """`crashes` replaces the seed's own; see `World.crashes`."""

    def __init__(self, seed, crashes=None, program=Program):
        rng = self.rng = Random(seed)
        self.forms = rng.choice((FORMS, FORMS[:1], FORMS[:1], FORMS[1:2], FORMS[2:]))
        self.source = program(rng, self.forms, has_variants=seed % 4 == 1).source
        self.bank, self.app = Bank(), App("shop", edition=2)
        self.limits = rng.choice(({}, {}, {}, {"deadline": rng.uniform(1, 5)}, {"timeout": 3}))
        if "timeout" in self.limits:  # It cancels async code, so nobody could wait for a request.
            self.source = self.source.replace("bank.request", "bank.transaction")
        options = {"attempts": 4, "backoff": 0.3, "lease": 6, "cached_runs": rng.choice((0, 10))}
        names = {"app": self.app, "bank": self.bank, "limits": self.limits}
        jobs = {name: options[name] for name in ("attempts", "backoff", "lease")}
        exec(self.source, {**NAMES, **names, "options": options, "jobs": jobs})
        own = {rng.randrange(2, 40) for _ in range(rng.randrange(3))}
        self.crashes = own if crashes is None else crashes
        self.ends = []
        self.is_forced = False
        simulate(self._play(), rng)
        self.breaches = self.bank.breaches

    async def _play(self):
        rng, bank = self.rng, self.bank
        world = self.world = World(rng, self.app, lambda: rng.choice(SECONDS))
        world.crashes = self.crashes
        run = await world.start(self.app.functions["main"], "/")
        bank.refuses_refunds = rng.random() < 0.15
        try:
            await self._operate(run)
        except TimeoutError:
            bank.breaches.append(f"the run does not end: {(await run.status()).blocked}")
        self.details = await run.details()
        bank.breaches += map(repr, world.errors)
        world.worker.kill()
        for partition in world.partitions:
            partition.audit()

    async def _operate(self, run):
        rng, bank = self.rng, self.bank
        for retries in reversed(range(rng.randint(1, 2))):
            if rng.random() < 0.4:
                await self._cancel(run)
            status = await self._judge(run)
            if bank.refuses_refunds:
                await asyncio.sleep(30)  # The children of a stopped rollback go on, and fail too.
            bank.refuses_refunds = self.is_forced = False
            if status.rollback == "unfinished" and (not retries or rng.random() < 0.5):
                await run.roll_back()
                status = await self._judge(run)
            if status.state == "completed" or not retries:
                return
            before = set(bank.standing)
            await run.retry()
            if status.rollback == "unfinished":
                status = await self._judge(run)
                if status.rollback != "unfinished" and before & set(bank.standing):
                    bank.breaches.append("a retry has left a charge of the former round")
                return

    async def _cancel(self, run):
        await asyncio.sleep(self.rng.uniform(0, 3))
        await run.cancel()
        await asyncio.sleep(self.rng.choice((0, 0.1, 1)))
        if (chance := self.rng.random()) < 0.15:
            self.is_forced = await run.cancel(force=True)
        elif chance < 0.6:
            await run.cancel()

    async def _judge(self, run):
        bank, status = self.bank, await self.world.end_of(run)
        self.ends.append((status.state, status.rollback))
        if status.rollback == "unfinished":
            if not status.not_undone:
                bank.breaches.append("an unfinished rollback does not say what is left")
            # An undo before one step also follows another, whose refused repeat proves nothing.
            lines = (status.not_undone or "").splitlines()
            is_refused = "before" in self.forms and all("repeat decline" in it for it in lines)
            if not ("after" in self.forms or is_refused or bank.refuses_refunds or self.is_forced):
                bank.breaches.append(f"the rollback is unfinished: {status.not_undone}")
        elif status.state != "completed":
            standing = dict(bank.standing)
            await asyncio.sleep(max(SECONDS) + 5)
            if standing or bank.standing:
                bank.breaches.append(f"charges stand: {standing | bank.standing}")
        return status
