"""The request that sends a run a message with an idempotency key, from level 20 on."""

from __future__ import annotations

from typing import NamedTuple


class RunSendOnce(NamedTuple):
    """A `RunSendSignal` with a key; answered by `RunControlResult`. If the run remembers the key
    for this name, nothing is changed, also after the run's end."""

    namespace: bytes
    run: bytes
    name: bytes
    data: bytes
    idempotency_key: bytes
