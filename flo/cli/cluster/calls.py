"""Sends the requests of `flo cluster` to a node that knows them."""

from contextlib import suppress
from typing import cast

from flo._rpc.endpoints import parse_endpoint
from flo.cli.cluster import overview
from flo.client import FloClient
from flo.exceptions import FloError, ServerError
from flo.wire.messages.member import (
    MemberBody,
    MembersChange,
    MembersChanged,
    MembersRead,
    MembersState,
)
from flo.wire.status import Reason

NODE_TIMEOUT_MS = 2000
"""Timeout for the response of one node: a node that hangs must not delay all others."""


async def change(client: FloClient, order: MembersChange) -> MembersChanged:
    """Raises FloError."""
    return cast("MembersChanged", await call(client, order, None))


async def read(client: FloClient, timeout_ms: float | None = None) -> MembersState:
    """Raises FloError."""
    return cast("MembersState", await call(client, MembersRead(), timeout_ms))


async def read_at(client: FloClient, address: str, timeout_ms: float) -> MembersState | None:
    """The response of one node; None if it gives none."""
    with suppress(FloError):
        caller, node = client._open_caller(), parse_endpoint(address)
        answer = await caller.call_node(node, MembersRead(), timeout_ms=timeout_ms)
        return cast("MembersState", answer)
    return None


async def call(client: FloClient, body: MemberBody, timeout_ms: float | None) -> object:
    """During an upgrade, the node that the client asks first may be of an earlier release."""
    caller = client._open_caller()
    try:
        return await caller.call(body, timeout_ms=timeout_ms)
    except ServerError as error:
        if error.reason is not Reason.UNKNOWN_OP:
            raise
        for node in overview.nodes(await client.cluster_status()):
            address = str(node.get("client_address") or "")
            if address and await read_at(client, address, NODE_TIMEOUT_MS):
                return await caller.call_node(parse_endpoint(address), body, timeout_ms=timeout_ms)
        raise
