"""Decides whether the functions of a worker or endpoint replace the stored definitions.

A definition stays while a live worker *holds* it: one with a higher version of the function, or one
of the other app that has defined it. Nothing is locked, so each worker keeps looking, and repairs
what a race or a worker of an earlier release has overwritten.
"""

import asyncio
import logging
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from time import monotonic
from typing import Any

from flo.exceptions import ConflictError, FloError
from flo.functions._runtime.definitions import registration
from flo.functions._runtime.definitions.live_workers import LiveWorker, LiveWorkers
from flo.functions._store.endpoints import FLO, HttpEndpointConfig, set_endpoint
from flo.functions._store.gateway import Gateway
from flo.functions._store.values import text_of
from flo.functions.app import Function
from flo.wire.messages.worker_apps import OwningApp, is_pushed, owner_in
from flo.wire.status import Ran, Reason

LOOK_S = 3.0
VACANT_S = 5.0
"""How long nobody must hold a definition before a running worker replaces it."""
_FIRST_PAUSES_S = (0.0, 1.0)
"""Workers that have started at once learn of each other in these looks."""
_AGAIN_S = 0.5

_logger = logging.getLogger("flo.worker")


@dataclass(eq=False)
class _OwnershipClaim:
    """What a worker knows of one of its functions in one partition."""

    function: Function[Any, Any]
    own: OwningApp
    stored: OwningApp | None = None
    """None if the function is deleted, or no app has defined it."""
    is_pushed: bool = False
    has_defined: bool = False
    """Whether the definition was this worker's, and it has not given way since."""
    has_yielded: bool = False
    is_unsettled: bool = False
    """The worker whose definition this one has replaced may still be writing its triggers."""
    vacant_s: float | None = None
    """Since when nobody holds the stored definition."""

    @property
    def is_foreign(self) -> bool:
        return self.stored is not None and self.stored.app != self.own.app

    @property
    def is_disputed(self) -> bool:
        return self.is_foreign or (self.stored is not None and self.stored > self.own)

    def see(self, about: bytes) -> None:
        if about == self.function._about:
            self.stored = self.own
        else:
            self.stored, self.is_pushed = owner_in(about), is_pushed(about)

    def take(self) -> None:
        self.is_unsettled |= self.stored not in (None, self.own)
        self.has_defined = True

    def is_held_by(self, peer: LiveWorker) -> bool:
        name = self.function._encoded_name
        if self.stored is None or name not in peer.served:
            return False
        theirs = peer.served[name]
        if theirs is None:
            return True
        return theirs.app == self.stored.app and (self.is_foreign or theirs > self.own)


class FunctionOwnership:
    """The functions of one worker, or with `url` of one endpoint. Methods raise FloError."""

    def __init__(
        self,
        gateway: Gateway,
        functions: Iterable[Function[Any, Any]],
        worker: bytes,
        url: str | None = None,
    ) -> None:
        self._gateway = gateway
        self._worker = worker
        self._url = url
        self._live_workers = LiveWorkers(gateway)
        self._said: set[tuple[str, OwningApp | None]] = set()
        self._claims: dict[int, list[_OwnershipClaim]] = {}
        for each in functions:
            own = owner_in(each._about)
            assert own is not None, "a function must belong to an app"
            for partition in gateway.partitions_of(each):
                self._claims.setdefault(partition, []).append(_OwnershipClaim(each, own))

    @property
    def partitions(self) -> list[int]:
        return list(self._claims)

    async def announce_all(self) -> None:
        """`check_names`, `define` and `announce` in all partitions."""

        async def tell(partition: int) -> None:
            await self.define(partition, is_patient=True)
            await self.announce(partition)

        await asyncio.gather(*map(self._check_names, self._claims))
        await asyncio.gather(*map(tell, self._claims))

    async def check_names(self) -> None:
        """Refuses a name of another live app, and a filter that cannot be served, before anything
        is changed. A partition that does not answer is left to `define`, unless none answers."""
        checks = map(self._check_names, self._claims)
        ends = await asyncio.gather(*checks, return_exceptions=True)
        for end in ends:
            if end is not None and not (isinstance(end, FloError) and end.retryable):
                raise end
        if ends and all(ends) and ends[0] is not None:
            raise ends[0]

    async def define(self, partition: int, *, is_patient: bool = False) -> None:
        """Replaces the definitions that nobody holds. Unless it `is_patient`, it leaves to `keep`
        those of which that is not clear at once."""
        gateway, claims = self._gateway, self._claims[partition]
        offers = [registration.offer(gateway, each.function, partition) for each in claims]
        olds = dict(zip(claims, await asyncio.gather(*offers), strict=True))
        for claim, old in olds.items():
            claim.see(old.about)
        disputed = [each for each in claims if each.is_disputed]
        is_patient |= any(map(_needs_name, disputed))
        try:
            holders = await self._holders(disputed, is_patient=is_patient)
        except FloError as error:
            if is_patient or not error.retryable:
                raise
            holders = {each: [] for each in disputed}
        self._refuse_names(holders)
        for claim, peers in holders.items():
            self._yield(claim, peers)
        free = [each for each in claims if each not in holders]
        for claim in free:
            claim.take()
        await asyncio.gather(
            *[registration.replace(gateway, each.function, olds[each], partition) for each in free]
        )

    async def announce(self, partition: int) -> None:
        """Sets triggers, schedules and endpoints of the definitions that are this worker's."""
        claims = self._claims[partition]
        if self._url is None and not any(c.function._on or c.function._schedule for c in claims):
            return
        defined = [each for each in await self._read(partition) if each.stored == each.own]
        await self._announce(defined, partition)

    async def keep(self, partition: int, *, may_refuse: bool = True) -> None:
        """Runs until it is cancelled, once the worker is in the list of workers. With `may_refuse`
        it raises if another app, which has started at the same time, has got a name."""
        for pause_s in _FIRST_PAUSES_S:
            await asyncio.sleep(pause_s)
            holders = {}
            with suppress(FloError):
                holders = await self._look(partition)
            if may_refuse:
                self._refuse_names(holders)
        while True:
            await asyncio.sleep(LOOK_S)
            with suppress(FloError):  # The takes and heartbeats tell of an outage.
                await self._look(partition)
                await self._settle(partition)

    async def _look(self, partition: int) -> dict[_OwnershipClaim, list[LiveWorker]]:
        """Takes what is due to this worker, and returns what others hold."""
        claims = await self._read(partition)
        peers = await self._live_workers.read() if any(each.is_disputed for each in claims) else []
        due: list[_OwnershipClaim] = []
        held: dict[_OwnershipClaim, list[LiveWorker]] = {}
        for claim in claims:
            holders = self._holders_among(peers, claim)
            if holders or not claim.is_disputed:
                claim.vacant_s = None
            if claim.stored == claim.own:
                claim.has_defined, claim.has_yielded = True, False
            elif claim.stored is None:
                continue
            elif not claim.is_disputed:
                due.append(claim)
            elif not holders:
                due += [claim] * _stays_vacant(claim)
            elif claim.is_foreign and claim.has_defined and self._is_first(peers, holders):
                self._tell_of_other_app(claim, holders, "this app's definition stays in effect")
                due.append(claim)
            else:
                self._yield(claim, holders)
                held[claim] = holders
        for claim in due:
            name, version = claim.function.name, claim.own.version
            _logger.info("version %d of %r replaces %s", version, name, _words(claim.stored))
            claim.take()
        await registration.define(self._gateway, [each.function for each in due], partition)
        await self._announce(due, partition)
        return held

    async def _settle(self, partition: int) -> None:
        claims = self._claims[partition]
        unsettled = [each for each in claims if each.is_unsettled and each.stored == each.own]
        await self._announce(unsettled, partition)
        for claim in unsettled:
            if registration.is_home(self._gateway, claim.function, partition):
                await registration.withdraw(self._gateway, claim.function)
            claim.is_unsettled = False

    async def _check_names(self, partition: int) -> None:
        functions = [each.function for each in self._claims[partition]]
        await registration.check_filters(self._gateway, functions, partition)
        if any(each._policy.owns_name for each in functions):
            foreign = list(filter(_needs_name, await self._read(partition)))
            self._refuse_names(await self._holders(foreign, is_patient=True))

    async def _read(self, partition: int) -> list[_OwnershipClaim]:
        found = await self._gateway.functions(partition)
        abouts = {each.name: each.about for each in found if not each.deleted}
        for claim in self._claims[partition]:
            claim.see(abouts.get(claim.function._encoded_name, b""))
        return self._claims[partition]

    async def _holders(
        self, claims: Sequence[_OwnershipClaim], *, is_patient: bool
    ) -> dict[_OwnershipClaim, list[LiveWorker]]:
        """Of those claims that have any. With `is_patient` it waits until that is certain."""
        while claims:
            peers = await self._live_workers.read()
            found = {each: some for each in claims if (some := self._holders_among(peers, each))}
            if not is_patient or all(any(p.is_certain for p in some) for some in found.values()):
                return found
            await asyncio.sleep(_AGAIN_S)
        return {}

    def _holders_among(
        self, peers: Sequence[LiveWorker], claim: _OwnershipClaim
    ) -> list[LiveWorker]:
        if not claim.is_disputed:
            return []
        found = [each for each in peers if each.id != self._worker and claim.is_held_by(each)]
        return sorted(found, key=lambda each: not each.is_certain)

    def _is_first(self, peers: Sequence[LiveWorker], holders: Sequence[LiveWorker]) -> bool:
        """Whether this worker was in the list before all `holders`."""
        first = min([(each.registered_ms, each.id) for each in holders])
        return any(p.id == self._worker and (p.registered_ms, p.id) < first for p in peers)

    async def _announce(self, claims: Sequence[_OwnershipClaim], partition: int) -> None:
        gateway, functions = self._gateway, [each.function for each in claims]
        await registration.announce(gateway, functions, partition)
        for each in functions:
            if self._url is not None and registration.is_home(gateway, each, partition):
                limits = each._settings.task_ms, each.version, each._spread
                new = HttpEndpointConfig(self._url, FLO, *limits, reads_large=True)
                await set_endpoint(gateway, each._encoded_name, new._replace(orders_messages=True))

    def _yield(self, claim: _OwnershipClaim, holders: Sequence[LiveWorker]) -> None:
        claim.has_defined, claim.has_yielded = False, True
        if not any(each.is_certain for each in holders):
            return
        if claim.is_foreign:
            self._tell_of_other_app(claim, holders, "the other app's definition stays in effect")
        elif self._is_news(claim):
            _logger.info(
                "the cluster keeps the settings of function %r from %s while such a worker runs, "
                "and ignores those of this worker (version %d)",
                claim.function.name,
                _words(claim.stored),
                claim.own.version,
            )

    def _tell_of_other_app(
        self, claim: _OwnershipClaim, holders: Sequence[LiveWorker], outcome: str
    ) -> None:
        if self._is_news(claim):
            effect = f"{outcome}, and the workers of both apps execute the runs"
            _logger.error("%s; %s. %s", _conflict(claim, holders), effect, _REMEDY)

    def _is_news(self, claim: _OwnershipClaim) -> bool:
        count = len(self._said)
        self._said.add((claim.function.name, claim.stored))
        return len(self._said) > count

    def _refuse_names(self, holders: dict[_OwnershipClaim, list[LiveWorker]]) -> None:
        for claim, peers in holders.items():
            if _needs_name(claim) and peers[0].is_certain:
                message = f"{_conflict(claim, peers)}. {_REMEDY}"
                raise ConflictError(message, reason=Reason.CONDITION_FAILED, ran=Ran.NO)


_REMEDY = "Rename one function with name=, use another namespace, or stop the other app"


def _needs_name(claim: _OwnershipClaim) -> bool:
    return claim.is_foreign and claim.function._policy.owns_name


def _stays_vacant(claim: _OwnershipClaim) -> bool:
    # An endpoint that was only announced is in no list, and could not take its definition back.
    if claim.is_pushed and not claim.has_yielded:
        return False
    if claim.vacant_s is None:
        claim.vacant_s = monotonic()
    return monotonic() - claim.vacant_s >= VACANT_S


def _words(owner: OwningApp | None) -> str:
    assert owner is not None, "a conflicting definition must belong to an app"
    return f"version {owner.version} of the app {owner.app!r}"


def _conflict(claim: _OwnershipClaim, holders: Sequence[LiveWorker]) -> str:
    assert claim.stored is not None, "a conflicting definition must belong to an app"
    return (
        f"the function {claim.function.name!r} of the app {claim.own.app!r} has the same name as "
        f"a function of the app {claim.stored.app!r}, which the worker {text_of(holders[0].id)} "
        "serves"
    )
