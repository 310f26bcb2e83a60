"""Deletes an action or function, with its trigger, schedule and endpoint. Its runs stay."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, cast

from cluster.services.relay import translating, without_session
from flo.functions._store.deletion import withdraw
from flo.functions._store.relayed import RelayedWork
from flo.wire.errors import ProtocolError
from flo.wire.messages.core import Done
from flo.wire.messages.run import FunctionDefine
from flo.wire.run_terms import FunctionDefineMode
from flo.wire.runs import run_shapes as shapes
from flo.wire.status import Refusal

if TYPE_CHECKING:
    from cluster.gate.request import ClientRequest
    from cluster.primitives.operation import Answer, DoneCallback
    from cluster.services.relay import SubrequestRunner
    from flo.wire.messages.action import ActionDelete


def delete_function(
    relay: SubrequestRunner, client_request: ClientRequest, done: DoneCallback
) -> None:
    """The definition goes last, so that a repeated request completes one that was cut off."""
    body = cast("ActionDelete", client_request.body)
    slot = relay.slot_of(body.namespace, body.action)
    delete = FunctionDefine(body.namespace, slot, body.action, int(FunctionDefineMode.DELETE))
    try:
        shapes.DEFINE.read(delete, "the request")
    except ProtocolError as error:
        done(error.refusal)
        return
    withdrawal = RelayedWork(
        partial(withdraw, function=body.action),
        body.namespace,
        relay.partition_count,
        relay.clock.wall_ms,
    )

    def go_on(answer: Answer | None) -> None:
        request = withdrawal.next_request(answer)
        if request is None:
            relay.send(delete, client_request.context, translating(lambda _: Done(), done))
        elif isinstance(request, Refusal):
            done(request)
        else:
            relay.send(request, without_session(client_request.context), go_on)

    go_on(None)
