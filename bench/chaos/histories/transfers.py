"""Whether transactions moved money between the accounts of a bank, each wholly or not at all.

An account names the transfer that wrote it last, and a transfer knows what it has read. So the last
state leads back through every transfer that took effect, and tells each state that an account had.
"""

import math
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from bench.chaos.histories.explain import Violation
from bench.chaos.histories.operations import OpOutcome


class AccountState(NamedTuple):
    """Of an account. The defaults are those of one that nobody has written."""

    account: int
    balance: int = 0
    changes: int = 0
    transfer: int = 0
    """The number of the one that wrote it."""


@dataclass(slots=True)
class Transfer:
    """It also counts itself in a key, and posts its number to a journal."""

    number: int
    read: tuple[AccountState, ...]
    written: tuple[AccountState, ...]
    start: float = math.inf
    """Of the commit, in seconds; infinite if there was none."""
    end: float = math.inf
    outcome: OpOutcome = OpOutcome.FAILED

    def __str__(self) -> str:
        told = f"{self.outcome}, from {self.start:.4f} to {self.end:.4f}"
        return (
            f"transfer {self.number} ({'no commit' if self.start == math.inf else told})"
            f" of {self.read} to {self.written}"
        )


@dataclass(slots=True)
class BalanceRead:
    """Of all accounts at one moment, or of one within a transaction."""

    start: float
    end: float
    states: tuple[AccountState, ...]
    count: int | None = None
    """The counter of transfers, if all accounts were read."""

    def __str__(self) -> str:
        return f"the read from {self.start:.4f} to {self.end:.4f} of {self.states}"


def check_transfers(
    name: str,
    transfers: Sequence[Transfer],
    reads: Sequence[BalanceRead],
    journal: Sequence[int] | None,
) -> set[int]:
    """Returns the numbers of those that took effect. Raises Violation.

    With a `journal`, the last read is of all accounts, and no transfer took effect after it.
    """
    writers = {state: each for each in transfers for state in each.written}
    for read in reads:
        _check_read(name, read, writers)
    known = [state for each in reads for state in each.states]
    known += (state for each in transfers if each.outcome is OpOutcome.OK for state in each.written)
    applied = _applied(name, known, writers)
    _check_fresh(name, transfers, reads)
    if journal is not None:
        last = reads[-1]
        if last.count != len(applied):
            raise Violation(
                f"{name}: {len(applied)} transfers took effect, but some are missing from {last}"
            )
        _check_journal(name, journal, applied)
    return applied


def _check_read(name: str, read: BalanceRead, writers: dict[AccountState, Transfer]) -> None:
    for state in read.states:
        if state == AccountState(state.account):
            continue
        writer = writers.get(state)
        if writer is None:
            raise Violation(f"{name}: no transfer wrote {state}, which appears in {read}")
        if writer.outcome is OpOutcome.FAILED or read.end < writer.start:
            raise Violation(f"{name}: {read} shows a transfer that was not committed: {writer}")
        for other in writer.written if read.count is not None else ():
            if read.states[other.account].changes < other.changes:
                raise Violation(f"{name}: {read} shows only a part of {writer}")
    if read.count is None:
        return
    if total := sum(each.balance for each in read.states):
        raise Violation(f"{name}: the balances add up to {total}, not to 0, in {read}")
    if sum(each.changes for each in read.states) != 2 * read.count:
        raise Violation(
            f"{name}: the counter says {read.count} transfers, which does not match {read}"
        )


def _applied(
    name: str, known: list[AccountState], writers: dict[AccountState, Transfer]
) -> set[int]:
    """The writers of these states. What a transfer has read is among them."""
    applied = {writers[each].number: writers[each] for each in known if each.changes}
    successors: dict[tuple[int, int], Transfer] = {}
    for transfer in applied.values():
        for state in transfer.read:
            other = successors.setdefault((state.account, state.changes), transfer)
            if other is not transfer:
                raise Violation(
                    f"{name}: an update is lost, because two conflicting transfers both "
                    f"committed:\n  {other}\n  {transfer}"
                )
    return set(applied)


def _check_fresh(name: str, transfers: Sequence[Transfer], reads: Sequence[BalanceRead]) -> None:
    """No read shows an older state than one that was acknowledged or read before it began."""
    facts: list[tuple[float, tuple[AccountState, ...], BalanceRead | Transfer]] = [
        *((each.end, each.states, each) for each in reads),
        *((each.end, each.written, each) for each in transfers if each.outcome is OpOutcome.OK),
    ]
    facts.sort(key=lambda each: -each[0])
    newest: dict[int, tuple[int, BalanceRead | Transfer | None]] = {}
    for read in sorted(reads, key=lambda each: each.start):
        while facts and facts[-1][0] < read.start:
            _, states, source = facts.pop()
            for state in states:
                if state.changes > newest.get(state.account, (0, None))[0]:
                    newest[state.account] = state.changes, source
        for state in read.states:
            changes, witness = newest.get(state.account, (0, None))
            if state.changes < changes:
                raise Violation(
                    f"{name}: account {state.account} is stale or has lost a transfer in\n  {read}"
                    f"\nwhich began after\n  {witness}"
                )


def _check_journal(name: str, journal: Sequence[int], applied: set[int]) -> None:
    for number, times in Counter(journal).items():
        if number not in applied:
            raise Violation(
                f"{name}: the journal has transfer {number}, but no account reflects it"
            )
        if times > 1:
            raise Violation(f"{name}: the journal has transfer {number} {times} times")
    if missing := applied.difference(journal):
        raise Violation(f"{name}: the journal lacks {len(missing)} transfers, first {min(missing)}")
