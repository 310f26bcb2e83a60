"""Drops what a cluster below level `ORIGINS` cannot do from requests, so that the rest succeeds:
the origin of a start, also of a posted one, and the filter of a listing."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from cluster.gate.request import ClientRequest
from cluster.primitives.runs.delivery import has_origin
from flo.wire.messages.engine import SystemKeysCommit
from flo.wire.messages.run import (
    KvCommitWithOutbox,
    RunList,
    RunStart,
    RunTaskReport,
    TxnCommitWithOutbox,
)
from flo.wire.runs.run_shapes import PLAIN_START_FIELDS
from flo.wire.status import Reason, Refusal

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.primitives.operation import Answer, DoneCallback

MAY_HAVE_LATER_FIELDS: Final[tuple[type, ...]] = (
    RunStart,
    RunList,
    RunTaskReport,
    KvCommitWithOutbox,
    TxnCommitWithOutbox,
    SystemKeysCommit,
)


def has_later_fields(client_request: ClientRequest) -> bool:
    """For a request of a type in `MAY_HAVE_LATER_FIELDS`."""
    body: Any = client_request.body
    kind: type = type(body)
    if kind is RunStart:
        return has_origin(body)
    if kind is RunList:
        return bool(body.labels or body.since_ms or body.until_ms or body.detailed)
    if not body.posts:
        return False
    return any(type(post) is RunStart and has_origin(post) for post in body.posts)


def without_later_fields(client_request: ClientRequest) -> ClientRequest:
    body: Any = client_request.body
    kind: type = type(body)
    if kind is RunStart:
        body = RunStart(*body[:PLAIN_START_FIELDS])
    elif kind is RunList:
        body = RunList(*body[:6])
    else:
        posts = [
            RunStart(*post[:PLAIN_START_FIELDS]) if type(post) is RunStart else post
            for post in body.posts
        ]
        body = body._replace(posts=tuple(posts))
    return ClientRequest(
        body, client_request.context, client_request.protocol_limits, client_request.caller
    )


def falling_back(
    run: Callable[[ClientRequest, DoneCallback], object],
    client_request: ClientRequest,
    done: DoneCallback,
) -> DoneCallback:
    """A callback that repeats the request without its later fields if the leader refuses them.
    Partitions rise one by one, so a node's own replicas do not tell the level of the others."""

    def finished(answer: Answer) -> None:
        if isinstance(answer, Refusal) and answer.reason is Reason.UNKNOWN_OP:
            run(without_later_fields(client_request), done)
        else:
            done(answer)

    return finished
