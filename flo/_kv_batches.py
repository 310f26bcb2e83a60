"""Writes any number of keys, in batches of bounded size."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from typing import Any, TypeAlias

from flo._validation.payloads import payload_of
from flo.exceptions import FloError, PutManyError, ValidationError

_KEYS_MAX = 512
_BYTES_MAX = 4 << 20

_Batch: TypeAlias = list[tuple[str | bytes, bytes | FloError]]


class BatchWriter:
    """One `put_many`. The caller's thread runs `batches`, since the items may come from code that
    blocks, and the client's event loop runs `write`."""

    def __init__(self, put: Callable[[str | bytes, bytes], Awaitable[object]]) -> None:
        self._put = put
        self.count = 0

    def batches(self, items: Iterable[Any]) -> Iterator[_Batch]:
        """No batch has a key twice, so the last value of a key wins."""
        batch: _Batch = []
        names, size = set[bytes](), 0
        for key, value in _pairs_of(items):
            name = key.encode(errors="replace") if isinstance(key, str) else key
            if name in names or len(batch) == _KEYS_MAX or size >= _BYTES_MAX:
                yield batch
                batch, names, size = [], set(), 0
            try:
                data = payload_of(value, "value")
            except FloError as error:
                batch.append((key, error))
                break
            batch.append((key, data))
            names.add(name)
            size += len(data)
        yield batch

    async def write(self, batch: _Batch) -> None:
        """Raises PutManyError after all puts of the batch have ended."""
        outcomes = await asyncio.gather(*[self._try_put(*each) for each in batch])
        self.count += len(batch)
        if errors := {key: error for (key, _), error in zip(batch, outcomes, strict=True) if error}:
            raise PutManyError(self.count, errors) from next(iter(errors.values()))

    async def _try_put(self, key: str | bytes, data: bytes | FloError) -> FloError | None:
        if isinstance(data, FloError):
            return data
        try:
            await self._put(key, data)
        except FloError as error:
            return error
        return None


def _pairs_of(items: object) -> Iterator[tuple[str | bytes, object]]:
    expected = "expected a dict, or (key, value) pairs, with keys of str or bytes"
    if not isinstance(items, Iterable):
        raise ValidationError(f"items: {expected}, not a {type(items).__name__}")
    for index, pair in enumerate(items.items() if isinstance(items, Mapping) else items):
        match pair:
            case (str() | bytes() as key, value):
                yield key, value
            case _:
                raise ValidationError(
                    f"item {index}: {expected}; earlier items may be stored",
                    outcome="unknown" if index else "not_applied",
                )
