"""Tells from the list of workers which of them are alive, and what they serve."""

from time import monotonic
from typing import NamedTuple

from flo.functions._store.gateway import Gateway
from flo.functions._store.workers import read_entries
from flo.wire.messages.worker import DRAINING
from flo.wire.messages.worker_apps import SILENT_MS, OwningApp, served_by

SILENT_S = SILENT_MS / 1000
WATCH_S = 8.0
"""After an outage all heartbeats are old. A living worker sends its next one within this time."""
_GAP_S = 6.0
"""An outage may lie between two reads that are further apart."""


class LiveWorker(NamedTuple):
    """A worker that is not known to be dead."""

    id: bytes
    registered_ms: int
    served: dict[bytes, OwningApp | None]
    is_certain: bool
    """False while its heartbeat is old, and it was not watched for long enough."""


class _LastHeartbeat(NamedTuple):
    heartbeat_ms: int
    since_s: float
    """From when on it was seen unchanged."""
    is_new: bool
    """Whether it has replaced another one while the worker was watched."""


class LiveWorkers:
    def __init__(self, gateway: Gateway) -> None:
        self._gateway = gateway
        self._heard: dict[bytes, _LastHeartbeat] = {}
        self._read_s = 0.0

    async def read(self) -> list[LiveWorker]:
        """Leaves out drained workers, which are about to stop. Raises FloError."""
        entries = await read_entries(self._gateway)
        now_s, now_ms = monotonic(), self._gateway.now_ms()
        before = self._heard if now_s - self._read_s < _GAP_S else {}
        self._heard, self._read_s = {}, now_s
        peers: list[LiveWorker] = []
        for each in entries:
            heard = before.get(each.worker)
            if heard is None or heard.heartbeat_ms != each.heartbeat_ms:
                heard = _LastHeartbeat(each.heartbeat_ms, now_s, is_new=heard is not None)
            self._heard[each.worker] = heard
            # The clocks may differ, so the age alone decides nothing against a worker.
            is_recent = heard.is_new or now_ms - each.heartbeat_ms < SILENT_S * 1000
            is_dead = now_s - heard.since_s >= (SILENT_S if is_recent else WATCH_S)
            if not is_dead and each.state != DRAINING:
                peers.append(
                    LiveWorker(each.worker, each.registered_ms, served_by(each), is_recent)
                )
        return peers
