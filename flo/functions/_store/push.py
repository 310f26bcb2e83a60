"""What the engine and an endpoint of an `App` share: the signature, the call, and the lease."""

import asyncio
import hmac
import json
import logging
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from flo._rpc.retry_loop import EAGER_PAUSES, insist
from flo.exceptions import FloError
from flo.functions._store.gateway import Gateway
from flo.wire.limits import U64_MAX
from flo.wire.messages.run import Lease, RunTouch
from flo.wire.messages.run_ids import format_id, parse_id, slot_of_id

SIGNING_KEY = "IRONFLOW_SIGNING_KEY"
"""The secret of a namespace with which the engine signs its calls, in both dialects."""
SIGNATURE_HEADER = "flo-signature"
SIGNED_WITHIN_S = 300
NOTICE_BYTES_MAX = 16 << 10

_TOUCHES_PER_LEASE = 6
_TOUCH_EVERY_S_MAX = 2.0
"""A renewal also tells that a run was cancelled."""

_logger = logging.getLogger("flo.worker")


class Notice(NamedTuple):
    """The body of a call: it names a task, and adds what a read of the run does not show."""

    namespace: str
    run: str
    task: int
    order: int
    step_count: int
    parent_function: str

    def encode(self) -> bytes:
        return json.dumps(self._asdict()).encode()


def notice_of(body: bytes) -> Notice | None:
    """None if the body is no notice. Later versions may add fields."""
    try:
        fields = json.loads(body)
        notice = Notice(*[fields[name] for name in Notice._fields])
    except (ValueError, TypeError, KeyError, RecursionError):
        return None
    for value, kind in zip(notice, Notice.__annotations__.values(), strict=True):
        if type(value) is not kind or (isinstance(value, int) and not 0 <= value <= U64_MAX):
            return None
    # Task 0 would stand for whichever task the run has.
    return notice if notice.task and parse_id(notice.run) else None


def digest(key: str, data: bytes) -> str:
    return hmac.new(key.encode(errors="backslashreplace"), data, "sha256").hexdigest()


def signature(key: str, body: bytes, now_s: int) -> str:
    return f"t={now_s},v1={digest(key, b'%d.%b' % (now_s, body))}"


def flaw_of_signature(given: str, key: str, body: bytes, now_s: float) -> str | None:
    if not given:
        return "the call is not signed"
    time = given.partition(",")[0].removeprefix("t=")
    if not (time.isascii() and time.isdigit() and len(time) < 20):
        return "the signature has no time"
    if not hmac.compare_digest(given.encode(), signature(key, body, int(time)).encode()):
        return "the signature does not fit the key"
    if abs(now_s - int(time)) > SIGNED_WITHIN_S:
        return f"the signature's time is off by more than {SIGNED_WITHIN_S} s: compare the clocks"
    return None


async def touch(gateway: Gateway, lease: Lease, *, release: bool = False) -> bool:
    """Renews a lease, or gives its run back. False if the task is over. Raises FloError."""
    slot = slot_of_id(lease.run)
    body = RunTouch(gateway.namespace, slot, b"push", (lease,), 0, release)
    return not (await gateway.write(body, slot)).reasons[0]


async def give_back(gateway: Gateway, lease: Lease) -> None:
    """Makes the run ready again without counting an attempt."""
    with suppress(FloError):  # Then its lease ends.
        await touch(gateway, lease, release=True)


async def keep(gateway: Gateway, lease: Lease, lease_ms: int, over: Callable[[], object]) -> None:
    """Renews a lease until it is cancelled, or until it calls `over`."""
    while True:
        await asyncio.sleep(min(lease_ms / 1000 / _TOUCHES_PER_LEASE, _TOUCH_EVERY_S_MAX))
        try:
            if not await insist(partial(touch, gateway, lease), pauses=EAGER_PAUSES):
                over()
                return
        except FloError as error:
            _logger.warning("the lease of run %s was not renewed: %s", format_id(lease.run), error)
