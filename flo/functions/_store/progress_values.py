"""The stored form of a run's progress: the JSON list [done, total, message] among its marks."""

import json

from flo.exceptions import ValidationError
from flo.functions._store.step_fingerprints import StepFingerprints
from flo.functions._store.values import cut
from flo.functions.job_types import Progress
from flo.wire.messages.run_memos import split_memo

MESSAGE_BYTES_MAX = 200
_NUMBER_MAX = 2**63


def encode_progress(done: object, total: object, message: object) -> bytes:
    """Cuts a long message. Raises ValidationError."""
    for name, number in (("done", done), ("total", 0 if total is None else total)):
        is_fit = isinstance(number, int | float) and 0 <= number < _NUMBER_MAX
        if not is_fit or isinstance(number, bool):
            raise ValidationError(
                f"{name} of {number!r:.80}: expected a number from 0 to 2**63 - 1"
            )
    if not isinstance(message, str):
        raise ValidationError(f"invalid message {message!r:.80}: expected a str")
    short = cut(message, MESSAGE_BYTES_MAX).decode()
    return json.dumps([done, total, short], ensure_ascii=False).encode()


def progress_in(memo: bytes) -> Progress | None:
    data = StepFingerprints(split_memo(memo)[0]).progress
    try:
        return Progress(*json.loads(data)) if data else None
    except (ValueError, TypeError):  # Any client may write a memo.
        return None
