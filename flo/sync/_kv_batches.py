"""The calls for many keys, which reach the client's thread once for each batch."""

from collections.abc import AsyncGenerator, Iterable, Iterator
from typing import Any

from flo._kv_batches import BatchWriter
from flo.sync._runner import Runner
from flo.types import MGetEntry, ScanResult


def put_many(runner: Runner, writer: BatchWriter, pairs: Iterable[Any]) -> int:
    for batch in writer.batches(pairs):
        runner.run(writer.write(batch))
    return writer.count


def items(runner: Runner, pages: AsyncGenerator[ScanResult, None]) -> Iterator[MGetEntry]:
    return (entry for page in runner.iterate(pages) for entry in page.entries if entry.found)


def keys(runner: Runner, pages: AsyncGenerator[ScanResult, None]) -> Iterator[str]:
    return (name for page in runner.iterate(pages) for name in page.names)
