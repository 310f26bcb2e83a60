"""Transfers between accounts, by Flo's own transactions, with a journal in another partition; and
serializable transactions on keys of their own."""

import asyncio
import json
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from typing import TypeVar

from bench.chaos.histories.operations import OpOutcome
from bench.chaos.histories.rows import row_of
from bench.chaos.histories.serializable import check_serializable
from bench.chaos.histories.transfers import AccountState, BalanceRead, Transfer, check_transfers
from bench.chaos.load import Load, LoadContext
from bench.chaos.loads.callers import LoadClient, open_callers
from bench.chaos.loads.pacer import Pacer
from bench.chaos.loads.tags import tags_of
from bench.chaos.loads.transact_traffic import KeyGroup
from bench.chaos.result import CheckResult
from bench.chaos.rounds import InconclusiveRun
from bench.chaos.waiting import EXPECTED, eventually
from flo import (
    ConflictError,
    FloError,
    NoSuchTransactionError,
    PutOptions,
    StreamReadOptions,
)
from flo.kv_txn import Transaction

HISTORY_FILE = "transactions.jsonl"

_TRANSFERS_PER_S = 24
"""Each takes seven calls."""
_READS_PER_S = 45
_TRANSACTS_PER_S = 20
_GROUPS_MAX = 2
"""With more, serializable transactions would hardly ever conflict."""
_ACCOUNTS = 4
_ROLLED_BACK = 0.1
_PAGE = 1000
_REFUSALS = (ConflictError, NoSuchTransactionError)
_ERRORS = (*EXPECTED, *_REFUSALS)

_T = TypeVar("_T")


@dataclass
class Bank:
    """Accounts and a counter of their transfers in one partition, and all calls on them."""

    tag: str
    stream: str
    transfers: list[Transfer] = field(default_factory=list[Transfer])
    reads: list[BalanceRead] = field(default_factory=list[BalanceRead])
    journal: list[int] | None = None
    """As it was read at the end."""

    def key(self, account: int | str) -> str:
        return f"{self.tag}{account}"


class TransactionLoad(Load):
    """A transaction may conflict with another, or be lost with its leader."""

    name = "transactions"

    def __init__(self, scene: LoadContext) -> None:
        super().__init__(scene)
        tags = tags_of(scene.cluster, "bank")
        self._banks = [Bank(tag, f"{tags[at - 1]}journal") for at, tag in enumerate(tags)]
        self._groups = [
            KeyGroup(f"{tag}key", f"{tags[at - 1]}posted", time.monotonic)
            for at, tag in enumerate(tags[:_GROUPS_MAX])
        ]
        self._numbers = count(1)
        self._committed = 0
        self._pacer = Pacer(self.rng)
        scene.rounds.before_fault.append(self._pacer.rush)
        self._refusals: Counter[type[FloError]] = Counter()

    async def work(self) -> None:
        async with open_callers(self.scene.cluster, self.scene.meter, self.name) as callers:
            steps = (
                (self._transfer_any, _TRANSFERS_PER_S),
                (self._read, _READS_PER_S),
                (self._transact_twice, _TRANSACTS_PER_S / 2),
            )
            async with asyncio.TaskGroup() as group:
                for caller in callers:
                    for step, per_s in steps:
                        pause_s = len(callers) / (per_s * self.scene.pace)
                        group.create_task(self._call_on(partial(step, caller), pause_s))
            async with asyncio.TaskGroup() as group:
                for bank in self._banks:
                    group.create_task(self._close(callers[0], bank))
                for keys in self._groups:
                    group.create_task(self._close_group(callers[0], keys))

    async def more(self) -> None:
        before = self._committed

        async def has_grown() -> bool:
            return self._committed > before

        await eventually("a transaction is committed", has_grown)

    def judge(self, *, has_ended: bool) -> list[CheckResult]:
        with (self.scene.cluster.directory / HISTORY_FILE).open("w") as file:
            for bank in self._banks:
                for row in (*map(row_of, bank.transfers), *map(row_of, bank.reads)):
                    file.write(json.dumps({"bank": bank.tag, **row}) + "\n")
                file.write(json.dumps({"bank": bank.tag, "journal": bank.journal}) + "\n")
            for keys in self._groups:
                for row in map(row_of, keys.attempts):
                    file.write(json.dumps({"group": keys.tag, **row}) + "\n")
                file.write(json.dumps({"group": keys.tag, "posted": keys.posted}) + "\n")
        for keys in self._groups:
            check_serializable(keys.tag, keys.attempts, keys.posted)
        applied: set[int] = set()
        for bank in self._banks:
            applied |= check_transfers(bank.tag, bank.transfers, bank.reads, bank.journal)
        return self._checks(len(applied)) if has_ended else []

    def _checks(self, applied: int) -> list[CheckResult]:
        outcomes = Counter(each.outcome for bank in self._banks for each in bank.transfers)
        reads = Counter(each.count is None for bank in self._banks for each in bank.reads)
        if self._committed <= len(self._banks) * _ACCOUNTS // 2:
            raise InconclusiveRun("no transaction was committed before the end of the faults")
        commits = (
            f"{self._committed} commits in {len(self._banks)} partitions; "
            f"{self._refusals[ConflictError]} conflicts; {self._refusals[NoSuchTransactionError]} "
            f"aborted by a leader change; {outcomes[OpOutcome.UNKNOWN]} without a response, of "
            f"which {applied - self._committed} took effect"
        )
        seen = f"{reads[False]} reads of all accounts, {reads[True]} within transactions"
        claim = "Each transaction and its outbox applied once or not at all, as reported."
        return [
            CheckResult(self.name, claim, commits),
            CheckResult(self.name, "Balances added up in every read, and none was stale.", seen),
            self._serializable_check(),
        ]

    def _serializable_check(self) -> CheckResult:
        ends = Counter(
            (each.outcome, bool(each.writes)) for keys in self._groups for each in keys.attempts
        )
        if ends[OpOutcome.OK, True] <= len(self._groups):
            raise InconclusiveRun("no call of transact committed before the end of the faults")
        evidence = (
            f"{ends[OpOutcome.OK, True]} commits; {ends[OpOutcome.OK, False]} results or "
            f"exceptions without a write; {sum(keys.repeated for keys in self._groups)} attempts "
            f"repeated; {ends[OpOutcome.UNKNOWN, True]} without a response"
        )
        return CheckResult(self.name, "Calls of transact were strictly serializable.", evidence)

    async def _transact_twice(self, caller: LoadClient, _bank: Bank) -> bool:
        """Two at once, so that they often conflict."""
        keys = self.rng.choice(self._groups)

        async def call() -> None:
            with suppress(*_ERRORS):
                await self._noted(caller, keys.call_any(caller.client.kv.transact, self.rng))

        await asyncio.gather(call(), call())
        return True

    async def _close_group(self, caller: LoadClient, keys: KeyGroup) -> None:
        await caller.insist(lambda client: keys.write_all(client.kv.transact))
        is_complete = partial(caller.insist, lambda client: keys.read_posted(client.kv.transact))
        with suppress(AssertionError):  # The judge tells what has not come.
            await eventually("the outboxes have arrived", is_complete)

    async def _call_on(self, step: Callable[[Bank], Awaitable[bool]], pause_s: float) -> None:
        while not self.scene.healed.is_set():
            await step(self.rng.choice(self._banks))
            await self._pacer.pause(pause_s)

    async def _transfer_any(self, caller: LoadClient, bank: Bank) -> bool:
        accounts = self.rng.sample(range(_ACCOUNTS), 2)
        return await self._transfer(caller, bank, accounts, self.rng.random() >= _ROLLED_BACK)

    async def _transfer(
        self, caller: LoadClient, bank: Bank, accounts: Sequence[int], commits: bool
    ) -> bool:
        """Whether it was acknowledged."""
        try:
            txn = await self._noted(caller, caller.client.kv.begin(bank.tag))
        except _ERRORS:
            return False
        with suppress(*_ERRORS):
            transfer = await self._prepare(caller, bank, txn, accounts)
            if commits and await self._commit(caller, txn, transfer):
                return True
        # A commit that a full disk refuses leaves it open, and a node has capacity for only so
        # many.
        with suppress(*_ERRORS):
            await txn.rollback()
        return False

    async def _prepare(
        self, caller: LoadClient, bank: Bank, txn: Transaction, accounts: Sequence[int]
    ) -> Transfer:
        read: list[AccountState] = []
        versions: list[int] = []
        for account in accounts:
            start = time.monotonic()
            found = await self._noted(caller, txn.get(bank.key(account)))
            read.append(_state_in(account, b"" if found is None else found.value))
            versions.append(0 if found is None else found.version)
            bank.reads.append(BalanceRead(start, time.monotonic(), (read[-1],)))
        number, amount = next(self._numbers), self.rng.randint(1, 99)
        written = tuple(
            AccountState(each.account, each.balance + change, each.changes + 1, number)
            for each, change in zip(read, (-amount, amount), strict=True)
        )
        transfer = Transfer(number, tuple(read), written)
        bank.transfers.append(transfer)
        for state, version in zip(written, versions, strict=True):
            value, options = b"%d %d %d" % state[1:], PutOptions(cas_version=version)
            await self._noted(caller, txn.put(bank.key(state.account), value, options))
        await self._noted(caller, txn.incr(bank.key("count")))
        txn.outbox.stream.append(bank.stream, b"%d" % number)
        return transfer

    async def _commit(self, caller: LoadClient, txn: Transaction, transfer: Transfer) -> bool:
        """Asks a second time after an unknown outcome, as the documentation allows."""
        transfer.start, transfer.outcome = time.monotonic(), OpOutcome.UNKNOWN
        for is_first in (True, False):
            try:
                await self._noted(caller, txn.commit())
            except _ERRORS as error:
                is_refused = is_first or isinstance(error, _REFUSALS)
                if error.outcome == "unknown" or not is_refused:
                    continue
                transfer.outcome = OpOutcome.FAILED
            else:
                transfer.outcome = OpOutcome.OK
                self._committed += 1
            transfer.end = time.monotonic()
            break
        return transfer.outcome is OpOutcome.OK

    async def _noted(self, caller: LoadClient, call: Awaitable[_T]) -> _T:
        start = time.monotonic()
        try:
            answer = await call
        except _ERRORS as error:
            self._refusals[type(error)] += 1
            caller.note(start, is_ok=isinstance(error, ConflictError))
            raise
        caller.note(start)
        return answer

    async def _read(self, caller: LoadClient, bank: Bank) -> bool:
        keys = [*map(bank.key, range(_ACCOUNTS)), bank.key("count")]
        start, end, _, entries = await caller.ended(caller.client.kv.mget(keys))
        if entries is not None:
            *values, counter = (each.value for each in entries)
            states = tuple(map(_state_in, range(_ACCOUNTS), values))
            bank.reads.append(BalanceRead(start, end, states, int.from_bytes(counter, "little")))
        return entries is not None

    async def _close(self, caller: LoadClient, bank: Bank) -> None:
        """Writes every account once more, so that a commit which comes late has to conflict."""
        for first in range(0, _ACCOUNTS, 2):
            transfer = partial(self._transfer, caller, bank, (first, first + 1), True)
            await eventually("a last transaction is committed", transfer)
        await eventually("the accounts are read", partial(self._read, caller, bank))
        journal: list[int] = []
        options = StreamReadOptions(count=_PAGE)

        async def is_complete() -> bool:
            page = (await caller.ended(caller.client.stream.read(bank.stream, options))).answer
            if page is not None and page.records:
                journal.extend(int(each.payload) for each in page.records)
                options.start = page.records[-1].id.next()
                return False
            return page is not None and len(journal) >= (bank.reads[-1].count or 0)

        # The judge tells which entries have not come.
        with suppress(AssertionError):
            await eventually("the journal is complete", is_complete)
        bank.journal = journal


def _state_in(account: int, value: bytes) -> AccountState:
    return AccountState(account, *map(int, value.split()))
