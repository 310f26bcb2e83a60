"""The reader finds the same requests however their bytes arrive, and only raises its own error."""

from contextlib import suppress

import pytest
from hypothesis import given, seed
from hypothesis import strategies as st

from cluster.protocols.http.reader import HEAD_BYTES_MAX, RequestError, RequestParser
from tests.client_port.kit import request

BODY_BYTES_MAX = 200
PIECES = st.lists(
    st.sampled_from([b"\r\n", b"\r", b"\n", b"0", b"a", b"GET / HTTP/1.1"]), max_size=9
)
H2C = {"Connection": "Upgrade", "Upgrade": "h2c"}


@st.composite
def requests(draw):
    """The bytes, the target and the body."""
    target, pieces = f"/{draw(st.integers(0, 99))}", draw(PIECES)
    headers = draw(st.sampled_from([{}, H2C]))
    if draw(st.booleans()):
        sent = request(f"POST {target}", b"".join(pieces), headers)
    else:
        sent = request(f"POST {target}", headers=headers | {"Transfer-Encoding": "chunked"})
        sent += b"".join(b"%x\r\n%b\r\n" % (len(each), each) for each in pieces)
        sent += draw(st.sampled_from([b"0\r\n\r\n", b"0;a=b\r\nHost: trailer\r\n\r\n"]))
    return draw(st.sampled_from([b"", b"\r\n"])) + sent, target.encode(), b"".join(pieces)


def read_all(data, sizes):
    reader, found, at = RequestParser(BODY_BYTES_MAX), [], 0
    while at < len(data):
        size = sizes[at % len(sizes)]
        reader.add(data[at : at + size])
        at += size
        while (each := reader.next_request()) is not None:
            found.append(each)
    return found


SIZES = st.lists(st.sampled_from([1, 2, 3, 5, 40, 5000]), min_size=1, max_size=7)


@seed(1)
@given(st.lists(requests(), min_size=1, max_size=4), SIZES)
def test_requests_are_found_whatever_the_reads(sent, sizes):
    found = read_all(b"".join(data for data, _, _ in sent), sizes)
    assert [(each.target, each.body) for each in found] == [each[1:] for each in sent]
    assert {(each.method, each.header(b"host")) for each in found} == {("POST", b"localhost")}


@seed(2)
@given(requests(), st.lists(st.tuples(st.integers(0, 300), st.binary(max_size=3))), SIZES)
def test_damaged_requests_are_read_or_refused(sent, changes, sizes):
    data = bytearray(sent[0] * 2)
    for at, replacement in changes:
        data[at : at + 1] = replacement
    with suppress(RequestError):
        assert all(len(each.body) <= BODY_BYTES_MAX for each in read_all(bytes(data), sizes))


def test_a_head_may_have_exactly_its_limit():
    room = HEAD_BYTES_MAX - len(request("GET /"))
    assert len(read_all(request("GET /" + "a" * room) * 2, [1000])) == 2
    with pytest.raises(RequestError, match="32768 bytes"):
        read_all(request("GET /" + "a" * (room + 1)), [1000])


def test_a_pipeline_is_parsed_one_request_at_a_time():
    reader, one = RequestParser(0), request("GET /")
    reader.add(one * 500)
    assert reader.next_request().target == b"/"
    assert reader.unread_bytes == 499 * len(one)
