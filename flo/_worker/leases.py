"""Deliveries that a program holds: renews their leases, and reports what becomes of them."""

import asyncio
import logging
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple, TypeAlias

from flo._rpc.retry_loop import PAUSES
from flo._worker.acks import Acknowledger, DeliveryReport, Key, token_of
from flo.exceptions import FloError
from flo.wire.limits import GROUP_IDS_MAX
from flo.wire.messages.outcomes import DeliveryOutcome

LEASE_MS = 30_000
"""For how long workers and loops lease: after a crash, others get the work within this time."""
_RENEWALS = 3
"""How often a lease is renewed in its time, so that one lost response does no harm."""

_logger = logging.getLogger("flo")

Filed: TypeAlias = tuple[Key, ...] | FloError
"""The deliveries that another consumer has got since, or why the reports were refused for good."""


class _DeliveryReportBatch(NamedTuple):
    reports: Sequence[DeliveryReport]
    filed: asyncio.Future[Filed]


class DeliveryLeases:
    """The leases of one queue or group.

    One request is in progress at a time, and takes everything that was reported meanwhile. It is
    repeated through outages: late reports count as long as nobody else has the delivery.
    `on_lost` is told of a lease that another consumer has got.
    """

    def __init__(
        self, acknowledger: Acknowledger, lease_ms: int, on_lost: Callable[[Key], None]
    ) -> None:
        self._acknowledger = acknowledger
        self._lease_ms = lease_ms
        self._on_lost = on_lost
        self._loop = asyncio.get_running_loop()
        self._held: dict[Key, Key] = {}
        self._due: set[Key] = set()
        self._posts: list[_DeliveryReportBatch] = []
        self._sender: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None

    def hold(self, key: Key, *, at_once: bool = False) -> None:
        """Renews a lease from now on; `at_once` if it is not known how long it lasts."""
        # Equal keys may have other tokens: the latest counts.
        self._held.pop(key, None)
        self._held[key] = key
        if at_once:
            self._due.add(key)
            self._send_soon()
        if self._timer is None:
            self._start_timer()

    def release(self, keys: Iterable[object]) -> None:
        """Stops renewing these leases."""
        for key in keys:
            self._held.pop(key, None)  # type: ignore[call-overload]

    def post(self, reports: Sequence[DeliveryReport]) -> asyncio.Future[Filed]:
        """Reports outcomes, in this order; the future never raises."""
        self.release(report.key for report in reports)
        filed: asyncio.Future[Filed] = self._loop.create_future()
        self._posts.append(_DeliveryReportBatch(reports, filed))
        self._send_soon()
        return filed

    async def close(self, within_s: float) -> None:
        """Renews nothing more, and returns when everything is reported, or when the time is up."""
        self._held.clear()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._sender is None:
            return
        _, late = await asyncio.wait((self._sender,), timeout=within_s)
        for task in late:
            task.cancel()

    def _start_timer(self) -> None:
        self._timer = self._loop.call_later(self._lease_ms / 1000 / _RENEWALS, self._renew)

    def _renew(self) -> None:
        self._timer = None
        if self._held:
            self._due.update(self._held)
            self._send_soon()
            self._start_timer()

    def _send_soon(self) -> None:
        if self._sender is None:
            self._sender = self._loop.create_task(self._send(), name="flo leases")

    async def _send(self) -> None:
        failures = 0
        try:
            while self._posts or self._due:
                posts, renewals = self._next_posts(), self._next_renewals()
                error = await self._report(posts, renewals)
                if error is None:
                    failures = 0
                    continue
                self._posts[:0] = posts
                self._due.update(renewals)
                failures += 1
                pause_s = PAUSES.pause_s(failures)
                _logger.warning(
                    "could not send acknowledgements or lease renewals, retrying in %.2f s: %s",
                    pause_s,
                    error,
                )
                await asyncio.sleep(pause_s)
        finally:
            self._sender = None

    async def _report(
        self, posts: list[_DeliveryReportBatch], renewals: list[Key]
    ) -> FloError | None:
        """Returns an error if another attempt may help."""
        reports = [report for post in posts for report in post.reports]
        reports += [DeliveryReport(key, DeliveryOutcome.HELD, self._lease_ms) for key in renewals]
        try:
            lost = set(await self._acknowledger.report(reports)) if reports else set[int]()
        except FloError as error:
            if error.retryable:
                return error
            for post in posts:
                post.filed.set_result(error)
            return None
        place = 0
        for post in posts:
            places = range(place, place + len(post.reports))
            post.filed.set_result(tuple(reports[each].key for each in places if each in lost))
            place = places.stop
        for key in (reports[each].key for each in sorted(lost) if each >= place):
            held = self._held.get(key)
            if held is not None and token_of(held) == token_of(key):
                del self._held[key]
                self._on_lost(key)
        return None

    def _next_posts(self) -> list[_DeliveryReportBatch]:
        """As many as fit into a request, at least one."""
        count = size = 0
        for post in self._posts:
            size += len(post.reports)
            if count and size > GROUP_IDS_MAX // 2:
                break
            count += 1
        posts, self._posts = self._posts[:count], self._posts[count:]
        return posts

    def _next_renewals(self) -> list[Key]:
        due = [self._held[key] for key in self._due if key in self._held]
        now, later = due[: GROUP_IDS_MAX // 2], due[GROUP_IDS_MAX // 2 :]
        self._due = set(later)
        return now
