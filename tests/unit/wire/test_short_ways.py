"""The short ways for frequent frames have the results of the general ones."""

import pytest

from flo.wire.codec.tlv import encode_context, parse_options, read_context, read_own_block
from flo.wire.frames import CRC_AT, CRC_END, checksum, checksum_at, response_frame
from flo.wire.messages.core import CallContext
from flo.wire.status import Status


@pytest.mark.parametrize("size", [0, 2016, 2017, 2048, 2049])
def test_short_and_long_frames_have_the_same_checksum(size: int) -> None:
    frame = response_frame(1, 7, Status.OK, b"x" * size)
    stored = int.from_bytes(frame[CRC_AT:CRC_END], "little")
    assert checksum(memoryview(frame)) == stored
    assert checksum_at(b"abc" + frame + b"d", 3, 3 + len(frame)) == stored


@pytest.mark.parametrize("detailed", [False, True])
@pytest.mark.parametrize("session", [(None, None, None), (2**64 - 1, 9, 8)])
def test_the_blocks_of_our_client_are_read_as_a_whole(
    session: tuple[int | None, int | None, int | None], detailed: bool
) -> None:
    context = CallContext(*session, False, 2**32 - 1, detailed)
    block = encode_context(context)
    assert read_own_block(block, 0, len(block)) == context
    assert read_context(parse_options(block, 0, len(block))) == context
    pinging = encode_context(context._replace(pings=True))
    assert read_own_block(pinging, 0, len(pinging)) is None
