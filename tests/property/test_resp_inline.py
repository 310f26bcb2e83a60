"""Inline commands, and how they are told from HTTP, however the bytes are split."""

from collections import deque
from random import Random

import pytest

from cluster.peers.identity import PeerIdentity
from cluster.peers.join_connections import OutgoingJoin
from cluster.primitives.redis.replies import bulks
from cluster.protocols.detection import FIRST_LINE_BYTES, FLO, HTTP, RESP, protocol_of
from cluster.protocols.resp.inline import LINE_BYTES_MAX
from cluster.protocols.resp.reader import InvalidRequest, RespParser

BODY = b"\r\nSET stolen 1\r\n" + bulks([b"SET", b"stolen", b"1"])
METHODS = b"GET POST PUT PRI COPY UNLINK SUBSCRIBE M-SEARCH SET del FLO F *1 ' x".split()
TARGETS = (b"/", b"/x", b"*", b"key", b'/"', b"/a'b", b"/a b", b"http://a/b", b"/\xc3\xa4")


def parsed(*pieces):
    found = deque()
    reader = RespParser(found, 1 << 20)
    for piece in pieces:
        reader.feed(piece)
    return list(found)


def splits(data):
    yield [data[at : at + 1] for at in range(len(data))]
    yield from ([data[:at], data[at:]] for at in range(len(data)))


def verdicts(data):
    """Those of all its beginnings."""
    return {protocol_of(data[:end]) for end in range(1, len(data) + 1)} - {None}


def spelled(rng, word):
    if word.isalnum() and rng.random() < 0.5:
        return word
    if not {*word} & {*b"\n\0\\"} and rng.random() < 0.5:
        return b"'%b'" % word.replace(b"'", b"\\'")
    short = {10: b"\\n", 13: b"\\r", 9: b"\\t", 34: b'\\"', 92: b"\\\\", 0: b"\\x00"}
    plain = [short.get(each, bytes([each])) for each in word]
    return b'"%b"' % b"".join(
        rng.choice((each, b"\\x%02X" % byte)) for each, byte in zip(plain, word, strict=True)
    )


def test_lines_and_arrays_arrive_whole_at_every_split():
    pieces = (b"a", b"7", b" ", b"\t", b"\r", b"\n", b"\0", b"\\", b"'", b'"', b"*", b"\xff")
    for seed in range(60):
        rng, sent, data = Random(seed), [], b""
        for _ in range(3):
            words = [b"".join(rng.choices(pieces, k=rng.randrange(4))) for _ in range(3)]
            words = [rng.choice((b"GET", b"ping", b"FLUSHDB")), *words[: rng.randrange(4)]]
            line = rng.choice((b" ", b" \t ")).join(spelled(rng, each) for each in words)
            data += rng.choice((b"", b"", b"\r\n", b"\n", b" \r\n"))
            data += rng.choice((bulks(words), line + b"\n", b" " + line + b" \r\n"))
            sent.append(tuple(words))
        assert verdicts(data) == {RESP}, seed
        for each in splits(data):
            assert parsed(*each) == sent, seed


def http_requests():
    rng = Random(1)
    for method in METHODS:
        for target in rng.sample(TARGETS, 3):
            version = rng.choice((b"HTTP/1.1", b"HTTP/1.0", b"HTTP/2.0", b"HTTP/2", b"http/1.1 "))
            before, end = rng.choice((b"", b"\r\n", b"\n\r\n")), rng.choice((b"\r\n", b"\n"))
            yield b"%b%b %b %b%b" % (before, method, target, version, end) + BODY


def test_no_beginning_of_an_http_request_is_taken_for_inline_commands():
    for data in http_requests():
        assert verdicts(data) == {RESP if data.startswith(b"*") else HTTP}, data


def test_http_ends_a_resp_connection_before_anything_of_it_runs():
    for data in (*http_requests(), b"post\n" + BODY, b"Host: a\n" + BODY, b"host:a\n" + BODY):
        for each in splits(b"PING\r\n" + data):
            ping, fault = parsed(*each)
            assert (ping, fault.is_fatal) == ((b"PING",), True), data


@pytest.mark.parametrize("method", [b"GET", b"POST", b"UNLINK"])
@pytest.mark.parametrize("limit", [FIRST_LINE_BYTES, LINE_BYTES_MAX])
def test_a_long_request_line_runs_nothing(method, limit):
    for length in range(limit - 20, limit + 2):
        data = method + b" /" + b"a" * length + b" HTTP/1.1\r\n" + BODY
        assert protocol_of(data) == protocol_of(data[:FIRST_LINE_BYTES])
        assert protocol_of(data) == HTTP or method == b"UNLINK"
        [fault] = parsed(data[:limit], data[limit:])
        assert fault.is_fatal


def test_a_line_may_have_exactly_its_limit():
    word = b"a" * (LINE_BYTES_MAX - len(b"ECHO \r\n"))
    assert parsed(b"ECHO " + word, b"\r\n") == [(b"ECHO", word)]
    for pieces in ([b"ECHO a" + word + b"\r\n"], [b"ECHO a" + word, b"\r"]):
        [fault] = parsed(*pieces)
        assert isinstance(fault, InvalidRequest)
        assert "at most 65536 bytes" in fault.text


@pytest.mark.parametrize(
    ("data", "protocol"),
    [
        (b"GET /x\r\nHost: a\r\n", RESP),
        (b'SET k "GET / HTTP/1.1"\r\n', RESP),
        (b"GET http/key\n", RESP),
        (b"FLOAT\n", RESP),
        (b"FLO\0\n", FLO),
        (b"\x16\x03\x01 \n", FLO),
    ],
)
def test_what_is_no_http(data, protocol):
    assert verdicts(data) == {protocol}


async def test_a_node_at_the_wrong_port_is_not_waited_for():
    identity = PeerIdentity("00" * 16, "ab" * 16, 0, 19, "", is_founder=False)
    hello = OutgoingJoin(identity, None, []).link.handshake.start()
    assert verdicts(hello) == {FLO}
