"""Inline commands and HTTP at one port of a real node."""

import pytest

from cluster.protocols.http import connection, server
from tests.client_port.kit import gateway_of, one_node, raw, request
from tests.support.waiting import until

COMMANDS = b"\r\nSET stolen 1\r\n"


async def send_in_pieces(node, client, *pieces):
    """The node reads each piece by itself."""
    await until(lambda: gateway_of(node).connection_count == 1)
    [accepted] = gateway_of(node)._connections
    for count, piece in enumerate(pieces[:-1], 1):
        client.send(piece)
        await until(lambda count=count: accepted._first_line == b"".join(pieces[:count]))
    client.send(pieces[-1])


async def test_the_end_of_the_first_line_selects_the_protocol(tmp_path):
    async with one_node(tmp_path) as node:
        for rest, answer in (
            (b"\nSET a 'b c'\r\n*2\r\n$3\r\nGET\r\n$1\r\na\r\nquit\n", b"$-1\r\n+OK\r\n$3\r\nb c"),
            (b" HTTP/1.0\r\n\r\n", b"HTTP/1.1 200"),
        ):
            async with raw(node.endpoint) as client:
                await send_in_pieces(node, client, b"\r\n", b"G", b"ET /health", rest)
                assert (await client.rest()).startswith(answer)
            await until(lambda: not gateway_of(node).connection_count)

        form = {"Content-Type": "text/plain", "Connection": "close"}
        for sent, answer in (
            (request("POST /", COMMANDS, form), b"HTTP/1.1 405"),
            (request("SET stolen", COMMANDS, form), b"HTTP/1.1 400"),
            (request("SET " + "a" * 40_000, COMMANDS, form), b"-ERR Protocol error: this looks"),
            (request("SET " + "a" * 70_000, COMMANDS, form), b"-ERR Protocol error: too big"),
            (b"PING\n" + request("POST /", COMMANDS), b"+PONG\r\n-ERR Protocol error: this looks"),
        ):
            async with raw(node.endpoint) as client:
                client.send(sent)
                assert (await client.rest()).startswith(answer), sent[:20]
        assert (await node.client("redis0").kv.scan()).names == ["{.}a"]


@pytest.mark.parametrize(
    ("start", "rest", "answer"),
    [
        (b"GET /heal", b"", b"HTTP/1.1 408"),
        (b"PIN", b"G\nQUIT\n", b"+PONG"),
        (b"DEL a", b" HTTP/1.1\r\n" + COMMANDS, b"-ERR Protocol error: this looks like HTTP"),
    ],
)
async def test_a_slow_first_line_is_guessed(tmp_path, monkeypatch, start, rest, answer):
    monkeypatch.setattr(connection, "HEAD_S", 0.05)
    monkeypatch.setattr(server, "LOOK_S", 0.01)
    async with one_node(tmp_path) as node, raw(node.endpoint) as client:
        await send_in_pieces(node, client, start, b"")
        [accepted] = gateway_of(node)._connections
        accepted._guess_protocol()  # As its timer will.
        client.send(rest)
        assert (await client.rest()).startswith(answer)


@pytest.mark.long
async def test_a_request_line_that_never_ends_gets_408(tmp_path):
    async with one_node(tmp_path) as node, raw(node.endpoint) as client:
        client.send(b"GET /heal")
        assert (await client.answer()).status == 408
