"""Reads the rows of an export, for facts that no other request tells: the last sequence number of
a queue, and since when a record is pending."""

from typing import Any, cast

from flo.client import FloClient
from flo.wire.admin.export import unpack_rows
from flo.wire.messages.export import ExportPage, ExportRead, Place


async def rows_after(
    client: FloClient, name: bytes, home: bytes, after: Place, max_bytes: int
) -> "tuple[tuple[tuple[Any, ...], ...], Place | None]":
    """One page of the objects that begin with `name` in the partition of `home`, and its end."""
    caller, namespace = client._open_caller(), client.kv._default_namespace
    partition = caller.partition_of(namespace, home)
    body = ExportRead(partition, max_bytes, namespace, name, after)
    page = cast(ExportPage, await caller.call(body, partition=partition))
    return unpack_rows(page.rows), page.next_after
