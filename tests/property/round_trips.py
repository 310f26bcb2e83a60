"""Encodes requests and responses, and decodes them again."""

from flo.wire import (
    OP_OF_REQUEST,
    Answer,
    Body,
    CallContext,
    ClientConnection,
    Refusal,
    Request,
    Result,
    ServerConnection,
    encode_answer,
    encode_request,
)


def sent(body: Body, context: CallContext | None, revision: int) -> Request:
    frame = encode_request(revision, 1, OP_OF_REQUEST[type(body)], body, context)
    (item,) = ServerConnection().receive(frame)
    assert isinstance(item, Request)
    return item


def answered(
    body: Body, result: Result | Refusal, revision: int, context: CallContext | None
) -> Result | Refusal:
    client = ClientConnection()
    request_id, _ = client.request(body, context=context, revision=revision)
    op, extended = OP_OF_REQUEST[type(body)], context is not None
    detailed = context is not None and context.detailed
    frame = encode_answer(revision, request_id, op, result, extended=extended, detailed=detailed)
    (answer,) = client.receive(frame)
    assert answer == Answer(request_id, answer.result)
    return answer.result
