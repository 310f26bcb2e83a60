"""What the engine and an endpoint of an `App` share: the signature and the call."""

import hmac
import json
from typing import NamedTuple

from flo.wire.limits import U64_MAX
from flo.wire.messages.run_ids import parse_id
from flo.wire.messages.run_pushes import ENDPOINT_WORKER

SIGNING_KEY = "IRONFLOW_SIGNING_KEY"
"""The secret of a namespace with which the engine signs its calls, in both dialects."""
WORKER = ENDPOINT_WORKER
SIGNATURE_HEADER = "flo-signature"
SIGNED_WITHIN_S = 300
NOTICE_BYTES_MAX = 16 << 10


class TaskNotification(NamedTuple):
    """The body of a call: it names a task, and adds what a read of the run does not show."""

    namespace: str
    run: str
    task: int
    order: int
    step_count: int
    parent_function: str
    size_class: int = 0

    def encode(self) -> bytes:
        return json.dumps(self._asdict()).encode()


def notice_of(body: bytes) -> TaskNotification | None:
    """None if the body is no notice. Later versions may add fields."""
    try:
        fields = TaskNotification._field_defaults | json.loads(body)
        notice = TaskNotification(*[fields[name] for name in TaskNotification._fields])
    except (ValueError, TypeError, KeyError, RecursionError):
        return None
    for value, kind in zip(notice, TaskNotification.__annotations__.values(), strict=True):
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
        return "the request is not signed"
    time = given.partition(",")[0].removeprefix("t=")
    if not (time.isascii() and time.isdigit() and len(time) < 20):
        return "the signature has no timestamp"
    if not hmac.compare_digest(given.encode(), signature(key, body, int(time)).encode()):
        return "the signature does not match the key"
    if abs(now_s - int(time)) > SIGNED_WITHIN_S:
        return f"the signature's time is off by more than {SIGNED_WITHIN_S} s: compare the clocks"
    return None
