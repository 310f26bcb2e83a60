"""The requests that send a run a message with an idempotency key."""

from __future__ import annotations

from typing import NamedTuple


class RunSendOnce(NamedTuple):
    """A `RunSendSignal` with a key, from level 20 on; answered by `RunControlResult`. If the run
    remembers the key for this name, nothing is changed, also after the run's end."""

    namespace: bytes
    run: bytes
    name: bytes
    data: bytes
    idempotency_key: bytes


class RunSendOrStart(NamedTuple):
    """A `RunStart` and a message, from level 21 on; answered by `RunStarted`. A run that has ended
    begins a new round with this input."""

    namespace: bytes
    run: bytes
    function: bytes
    input: bytes
    delay_ms: int
    priority: int
    labels: tuple[bytes, ...]
    version: int
    idempotency_key: bytes
    headers: tuple[tuple[bytes, bytes], ...]
    scheduled_ms: int
    name: bytes
    data: bytes
    message_key: bytes
    restarts_failed: bool
    """Without it, a run that has failed or timed out refuses with CONDITION_FAILED."""
