"""Reads the output of a run. A stored chunk is the JSON of an `OutputChunk` without its id."""

import json
import re

from flo.exceptions import ValidationError
from flo.functions._store.gateway import Gateway
from flo.functions._store.values import UNKNOWN
from flo.functions.job_types import OutputChunk
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.messages.run_output import RunOutputPage, RunOutputRead

_TRIMMED = b'"earlier output was removed: a run keeps its latest 16 MiB"'


def encode_chunk(kind: bytes, source: str, step: str | None, data: bytes) -> bytes:
    fields = kind, source.encode(), json.dumps(step).encode(), data
    return b'{"type":"%b","source":"%b","step":%b,"data":%b}' % fields


def decode_chunk(chunk_id: str, stored: bytes) -> OutputChunk:
    return OutputChunk(chunk_id, **UNKNOWN.decode(stored, "a chunk of output"))


class OutputReader:
    def __init__(self, gateway: Gateway, run: bytes, after: str | None) -> None:
        found = re.fullmatch(r"(\d{1,19})-(\d{1,19})", str(after or "0-0"))
        if found is None:
            raise ValidationError(f"cannot resume after {after!r:.80}: pass the id of a chunk")
        self._gateway, self._run = gateway, run
        self._after = int(found[1]), int(found[2])
        self.end = 0
        """The run's last state, once all chunks are read."""

    async def read(self, wait_ms: int) -> list[tuple[str, bytes]]:
        """The next chunks, with their ids."""
        body = RunOutputRead(self._gateway.namespace, self._run, *self._after, wait_ms)
        page: RunOutputPage = await self._gateway.ask(body, slot_of_id(self._run), wait_ms)
        chunks, self.end = list(page.chunks), page.end
        if chunks:
            (task, number, _), self._after = chunks[0], chunks[-1][:2]
            if page.is_trimmed:
                chunks.insert(0, (task, number - 1, encode_chunk(b"truncated", "", None, _TRIMMED)))
        return [(f"{task}-{number}", stored) for task, number, stored in chunks]
