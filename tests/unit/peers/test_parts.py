"""Large messages, which cross a link in parts."""

from random import Random

import pytest

from cluster.levels import LARGE_REDIS
from cluster.peers import parts
from cluster.peers.frames import FrameDecoder, FrameError, encode_frame, encode_part
from cluster.peers.network import MessageTooLargeError
from cluster.peers.packing import pack_message
from cluster.peers.parts import PART_BYTES, WINDOW, LargeMessageSender, pieces_of
from tests.unit.peers.kit import NOWHERE, Recorder, network


def decoder_of_parts():
    decoder = FrameDecoder()
    decoder.takes_parts = True
    return decoder


@pytest.mark.parametrize("seed", range(5))
def test_parts_keep_their_window_and_let_other_frames_pass(seed):
    rng, sender, decoder = Random(seed), LargeMessageSender(), decoder_of_parts()
    sizes = (0, 300, PART_BYTES - 1, PART_BYTES, PART_BYTES + 1, 3 * PART_BYTES)
    large = [
        [kind, None, [[rng.randbytes(rng.choice(sizes)) for _ in range(5)], -kind]]
        for kind in (2, 3, 4)
    ]
    for message in large:
        assert sender.add(pieces_of(message), 1)
    received, confirmed, small = [], 0, 0
    while frames := sender.take(confirmed):
        assert len(frames) <= WINDOW
        assert not sender.take(confirmed)
        data = b"".join([frame + encode_frame([pack_message([1])]) for frame in frames])
        small += len(frames)
        while data:
            cut = rng.randrange(1, 200_000)
            received += [each for frame in decoder.feed(data[:cut]) for each in frame]
            data = data[cut:]
        confirmed = decoder.unconfirmed
    assert [each for each in received if each != [1]] == large
    assert received.count([1]) == small


def test_what_waits_and_what_arrives_is_bounded(monkeypatch):
    sender, decoder = LargeMessageSender(), decoder_of_parts()
    assert sender.add(pieces_of([1]), parts.QUEUED_BYTES_MAX)
    assert not sender.add(pieces_of([1]), 1)
    sender.take(0)
    assert sender.add(pieces_of([1]), 1)
    frame = encode_part(bytes(16 << 20), is_last=False)
    for _ in range(10):
        decoder.feed(frame)
    with pytest.raises(FrameError, match="message of more than"):
        decoder.feed(frame)


@pytest.mark.parametrize("level", [LARGE_REDIS - 1, LARGE_REDIS])
async def test_only_a_peer_of_level_19_gets_parts(level):
    first, second = Recorder(), Recorder()
    one = network(1, first, {2: NOWHERE}, level=level)
    await one.start()
    two = network(2, second, {1: one.listen_address}, level=LARGE_REDIS)
    await two.start()
    try:
        await first.saw("connected")
        await second.saw("connected")
        message = [7, [b"+OK\r\n"] * 100_000, bytes(17 << 20)]
        if level < LARGE_REDIS:
            with pytest.raises(MessageTooLargeError):
                two.send_large(1, message, 18 << 20)
            return
        assert two.send_large(1, message, 18 << 20)
        assert two.send(1, [8, bytes(4 << 20)])
        assert two.send(1, [9, bytes(3 << 20)])
        two.flush()
        await first.saw("messages", times=3)
        assert first.messages() == [[9, bytes(3 << 20)], message, [8, bytes(4 << 20)]]
    finally:
        await two.close()
        await one.close()


async def test_a_large_message_waits_for_memory_and_others_pass(tmp_path, monkeypatch):
    monkeypatch.setattr("cluster.util.spill.FREE_BYTES_MIN", 0)
    first, second = Recorder(), Recorder()
    one = network(1, first, {2: NOWHERE}, level=LARGE_REDIS)
    await one.start()
    two = network(2, second, {1: one.listen_address}, level=LARGE_REDIS)
    one.memory.bytes_max = two.memory.bytes_max = 1
    two.memory.spill_folder = tmp_path
    await two.start()
    try:
        await first.saw("connected")
        await second.saw("connected")
        assert one.memory.claim_for_read("read", 1 << 30, 0.0)
        large = [[kind, bytes(8 << 20)] for kind in (7, 8)]
        for message in large:
            assert two.send_large(1, message, 8 << 20)
        for count in range(1, 40):
            two.send(1, [9])
            two.flush()
            await first.saw("messages", times=count)
        assert first.messages() == [[9]] * 39
        assert two.memory.sending == 16 << 20
        one.memory.release("read")
        await first.saw("messages", times=41)
        assert first.messages()[39:] == large
        assert (one.memory.claimed, two.memory.sending) == (0, 0)
        assert two.send_large(1, large[0], 8 << 20)
    finally:
        await two.close()
        await one.close()
    assert (one.memory.claimed, two.memory.sending) == (0, 0)
