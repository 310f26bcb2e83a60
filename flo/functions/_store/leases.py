"""Renews and releases the leases of runs, for workers, endpoints and the engine."""

import asyncio
import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import compress
from math import inf
from typing import Protocol

from flo._rpc.retry_loop import EAGER_PAUSES, insist
from flo.exceptions import FloError
from flo.functions._store.gateway import Gateway
from flo.wire.messages.run import Lease, RunTouch, Task
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.run_terms import ITEMS_MAX
from flo.wire.tuples import build

_TOUCHES_PER_LEASE = 6
_TOUCH_EVERY_S_MAX = 2.0
"""A renewal also tells that a run was cancelled."""


def lease_of(task: Task) -> Lease:
    return build(Lease, (task.run, task.task))


def renewal_interval_s(task: Task) -> float:
    # A lease of 0 never ends.
    return min((task.lease_ms or inf) / 1000 / _TOUCHES_PER_LEASE, _TOUCH_EVERY_S_MAX)


async def touch(
    gateway: Gateway,
    slot: int,
    worker: bytes,
    leases: Sequence[Lease],
    *,
    ms: int = 0,
    release: bool = False,
) -> list[Lease]:
    """Renews leases of one partition, for `ms` or their function's time, or releases their runs.

    Returns those whose tasks are over. Raises FloError.
    """
    lost: list[Lease] = []
    for first in range(0, len(leases), ITEMS_MAX):
        some = tuple(leases[first : first + ITEMS_MAX])
        body = RunTouch(gateway.namespace, slot, worker, some, ms, release)
        lost += compress(some, (await gateway.write(body, slot)).reasons)
    return lost


async def give_back(gateway: Gateway, worker: bytes, leases: Sequence[Lease]) -> None:
    """Makes runs of one partition ready again without counting an attempt."""
    if leases:
        with suppress(FloError):  # Then their leases end.
            await touch(gateway, slot_of_id(leases[0].run), worker, leases, release=True)


class RunLeaseHolder(Protocol):
    """The work on a task. The log names it by its `str`."""

    is_reporting: bool
    """Its own report ends the lease, so it is not interrupted meanwhile."""


@dataclass(slots=True)
class _HeldLease:
    holder: RunLeaseHolder
    working: asyncio.Task[None]
    every_s: float
    due_at: float


class RunLeaseRenewer:
    """Renews a worker's leases in one partition while `run` runs, and cancels the work whose lease
    is lost. A short task costs no request, and without leases there is no timer."""

    def __init__(
        self,
        gateway: Gateway,
        slot: int,
        worker: bytes,
        logger: logging.Logger,
        *,
        loss_level: int = logging.WARNING,
        on_loss: Callable[[asyncio.Task[None]], None] | None = None,
    ) -> None:
        """`on_loss` gets the work that was just cancelled, before that unwinds."""
        self._on_loss = on_loss
        self._gateway = gateway
        self._slot = slot
        self._worker = worker
        self._logger = logger
        self._loss_level = loss_level
        self._loop = asyncio.get_running_loop()
        self._held: dict[Lease, _HeldLease] = {}
        self._is_due = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = inf

    def hold(self, task: Task, holder: RunLeaseHolder, working: asyncio.Task[None]) -> None:
        every_s = renewal_interval_s(task)
        held = _HeldLease(holder, working, every_s, self._loop.time() + every_s)
        self._held[lease_of(task)] = held
        self._wake_by(held.due_at)

    def forget(self, task: Task) -> None:
        self._held.pop(lease_of(task), None)

    @property
    def leases(self) -> list[Lease]:
        return list(self._held)

    async def release(self, leases: Sequence[Lease]) -> None:
        """Makes their runs ready again without counting an attempt. Raises FloError."""
        await touch(self._gateway, self._slot, self._worker, leases, release=True)

    async def run(self) -> None:
        """Until it is cancelled."""
        try:
            while True:
                await self._is_due.wait()
                self._is_due.clear()
                self._stop_timer()
                try:
                    await insist(self._renew, pauses=EAGER_PAUSES)
                except FloError as error:
                    self._logger.warning(
                        "could not renew the leases of this worker's runs: %s", error
                    )
                    self._put_off(self._due(), self._loop.time())
                self._wake_by(min([each.due_at for each in self._held.values()], default=inf))
        finally:
            self._stop_timer()

    async def _renew(self) -> None:
        due, sent_at = self._due(), self._loop.time()
        lost = await touch(self._gateway, self._slot, self._worker, list(due))
        self._put_off(due, sent_at)
        for holder, working in [(due[each].holder, due[each].working) for each in lost]:
            if not (holder.is_reporting or working.cancelling()) and working.cancel():
                text = "%s is interrupted: it has ended, or lost its lease"
                self._logger.log(self._loss_level, text, holder)
                if self._on_loss is not None:
                    self._on_loss(working)

    def _due(self) -> dict[Lease, _HeldLease]:
        """Also those that are half due, so that tasks which began apart share a request."""
        now = self._loop.time()
        return {
            lease: held
            for lease, held in self._held.items()
            if held.due_at - now <= held.every_s / 2
        }

    def _put_off(self, due: dict[Lease, _HeldLease], since: float) -> None:
        for held in due.values():
            held.due_at = since + held.every_s

    def _wake_by(self, time: float) -> None:
        if time < self._timer_at:
            self._stop_timer()
            self._timer, self._timer_at = self._loop.call_at(time, self._is_due.set), time

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer, self._timer_at = None, inf
