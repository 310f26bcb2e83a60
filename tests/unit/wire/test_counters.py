"""The mark of a counter travels only to clients that ask for details."""

from __future__ import annotations

import pytest

from flo.wire import (
    Body,
    CallContext,
    ClientConnection,
    KvGet,
    KvMget,
    Request,
    Result,
    ServerConnection,
    Value,
    ValueEntry,
    Values,
    encode_answer,
)
from flo.wire.counters import is_text
from flo.wire.messages.kv import History, HistoryEntry, KvHistory
from flo.wire.registry import OP_OF_REQUEST

NS, SIX = b"default", (6).to_bytes(8, "little")
CASES: list[tuple[Body, Result, Result]] = [
    (KvGet(NS, b"n"), Value(3, SIX, counter=True), Value(3, SIX)),
    (
        KvMget(NS, (b"n", b"k")),
        Values((ValueEntry(b"n", True, 3, SIX, True), ValueEntry(b"k", True, 4, b"v"))),
        Values((ValueEntry(b"n", True, 3, SIX), ValueEntry(b"k", True, 4, b"v"))),
    ),
    (
        KvHistory(NS, b"n"),
        History((HistoryEntry(3, 5, SIX, True), HistoryEntry(2, 4, b"v"))),
        History((HistoryEntry(3, 5, SIX), HistoryEntry(2, 4, b"v"))),
    ),
]


@pytest.mark.parametrize(("body", "answer", "plain"), CASES)
def test_only_a_detailed_answer_has_the_mark(body: Body, answer: Result, plain: Result) -> None:
    op = OP_OF_REQUEST[type(body)]
    for detailed in (False, True):
        client = ClientConnection()
        context = CallContext(deadline_ms=1000, detailed=detailed)
        request_id, frame = client.request(body, context=context)
        (request,) = ServerConnection().receive(frame)
        assert isinstance(request, Request)
        assert request.context == context
        reply = encode_answer(1, request_id, op, answer, extended=True, detailed=detailed)
        (received,) = client.receive(reply)
        assert received.result == (answer if detailed else plain)
    for revision in (1, 2):
        assert encode_answer(revision, 1, op, answer) == encode_answer(revision, 1, op, plain)


def test_what_looks_like_text() -> None:
    assert all(map(is_text, (b"20241218", b"a\tb\r\nc d", "Zürich1".encode())))
    assert not any(map(is_text, (SIX, bytes(8), b"\xff" * 8, b"1234567\x7f")))
