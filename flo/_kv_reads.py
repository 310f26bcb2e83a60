"""Reads many keys, by name or by a scan."""

from collections.abc import Sequence
from typing import cast

from flo._rpc.caller import RpcCaller
from flo._util.counters import marked
from flo._validation.names import decode_key
from flo.argument_types import Duration
from flo.exceptions import ServerError, ValidationError
from flo.types import MGetEntry, ScanResult
from flo.wire.limits import MGET_KEYS_MAX
from flo.wire.messages.core import KvMget, KvScan, Page, ValueEntry, Values
from flo.wire.status import Reason

_SMALL_RESPONSE_BYTES = 2 << 20
"""After such a response, the next request may have twice the keys."""


class KeyReader:
    """The requests of one `mget` or `scan`."""

    def __init__(
        self, caller: RpcCaller, namespace: bytes, timeout_ms: Duration | None, *, stale: bool
    ) -> None:
        self._caller = caller
        self._namespace = namespace
        self._timeout_ms = timeout_ms
        self._stale = stale

    async def read(self, keys: Sequence[bytes]) -> list[MGetEntry]:
        """Reads keys in one request."""
        if len(keys) > MGET_KEYS_MAX:
            raise ValidationError(
                f"mget of {len(keys)} keys: at most {MGET_KEYS_MAX} allowed with split=False"
            )
        body = KvMget(self._namespace, tuple(keys))
        values = await self._caller.call(body, timeout_ms=self._timeout_ms, stale=self._stale)
        return [_entry(each) for each in cast(Values, values).entries]

    async def read_all(self, keys: Sequence[bytes]) -> list[MGetEntry]:
        """Reads keys in as many requests as their number and their values need."""
        entries: list[MGetEntry] = []
        count = MGET_KEYS_MAX
        while some := keys[len(entries) : len(entries) + count]:
            try:
                found = await self.read(some)
            except ServerError as error:
                if error.reason is not Reason.FIELD_TOO_LONG or len(some) == 1:
                    raise
                count = len(some) // 2
                continue
            entries += found
            if sum(len(each.value) for each in found) <= _SMALL_RESPONSE_BYTES:
                count = min(count * 2, MGET_KEYS_MAX)
        return entries

    async def scan(self, body: KvScan) -> ScanResult:
        """Reads one page."""
        answer = await self._caller.call(body, timeout_ms=self._timeout_ms, stale=self._stale)
        page = cast(Page, answer)
        entries = [_entry(each) for each in page.entries if isinstance(each, ValueEntry)]
        if not body.keys_only and not entries:
            # Nodes before 0.18.0 send no versions.
            entries = await self.read_all([each.key for each in page.entries])
        return ScanResult([decode_key(each.key) for each in page.entries], page.cursor, entries)


def _entry(found: ValueEntry) -> MGetEntry:
    entry = MGetEntry(decode_key(found.key), found.value, found.version, found.found)
    return marked(entry, is_counter=found.counter)
