"""TLS between nodes, over loopback sockets and through relays that the tests set up."""

import asyncio
import os
import ssl
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial

import pytest

from cluster.levels import ACCESS
from cluster.peers import certificate
from cluster.peers.certificate import Certificate
from cluster.peers.frames import PING
from cluster.peers.handshake import Handshake, HandshakeRole, WrongProofError
from cluster.peers.identity import RefusalCode
from cluster.peers.packing import pack_message
from cluster.peers.problem_log import UNPROVEN_LINES_MAX
from cluster.peers.timers import ManualTimers
from cluster.peers.tls import TlsError, TlsSession
from cluster.util.addresses import Address
from tests.support.waiting import until
from tests.unit.peers.kit import (
    NOWHERE,
    PATIENCE_S,
    SECRET,
    RawPeer,
    Recorder,
    accept_all,
    converse,
    identity,
    network,
)

HELLO_BYTES, FLAGS_AT = 48, 11
VALUE = b"a value that nobody may see"
OLD = ACCESS - 1
"""A node of this level offers no TLS, as the releases that know no later one."""
A, B = b"a" * 32, b"b" * 32
CERTIFICATE = Certificate()


def side(role, *, level=ACCESS, secret=SECRET, tls=True):
    own = identity(2 if role is HandshakeRole.DIALER else 1)._replace(level=level)
    return Handshake(
        role,
        own,
        secret=secret,
        nonce=os.urandom(32),
        verify=accept_all,
        certificate=CERTIFICATE if tls else None,
    )


class Scene:
    """Node 1 accepts. Time passes only by `timers`, so each dialer dials once."""

    def __init__(self, stack):
        self.stack = stack
        self.timers = ManualTimers()
        self.one, self.two = Recorder(), Recorder()

    async def _start(self, node_id, recorder, peers, **settings):
        usual = {"level": ACCESS, "timers": self.timers, "connect_timeout_s": PATIENCE_S}
        started = network(node_id, recorder, peers, **{**usual, **settings})
        self.stack.push_async_callback(started.close)
        await started.start()
        return started

    async def accept(self, **settings):
        self.lower = await self._start(1, self.one, {2: NOWHERE}, await_dial_s=1e6, **settings)

    async def dial(self, address, **settings):
        self.higher = await self._start(2, self.two, {1: address}, **settings)

    async def connected(self):
        await self.one.saw("connected")
        await self.two.saw("connected")

    async def raw(self):
        peer = await RawPeer.dial(self.lower.listen_address)
        self.stack.push_async_callback(peer.close)
        return peer

    async def relay(self, upward=bytes, downward=bytes):
        """An address that leads to node 1. The functions get what passes, and return what to pass
        on; None cuts the connection."""

        async def pump(source, target, change):
            with suppress(ConnectionError):
                while (data := await source.read()) and (data := change(data)) is not None:
                    target.writer.write(data)
            await source.close()
            await target.close()

        async def serve(near):
            far = await self.raw()
            await asyncio.gather(pump(near, far, upward), pump(far, near, downward))

        def accepted(reader, writer):
            self.stack.push_async_callback(
                asyncio.wait, [asyncio.create_task(serve(near := RawPeer(reader, writer)))]
            )
            self.stack.push_async_callback(near.close)

        server = await asyncio.start_server(accepted, "127.0.0.1", 0)
        self.stack.callback(server.close)
        return Address(*server.sockets[0].getsockname())

    async def noticed(self, *reasons):
        await until(lambda: sum(self.lower.failed_handshakes[each] for each in reasons))
        assert self.one.calls == []


@asynccontextmanager
async def scene(**settings):
    async with AsyncExitStack() as stack:
        made = Scene(stack)
        await made.accept(**settings)
        yield made


def tap(seen):
    def note(data):
        seen.extend(data)
        return data

    return note


def changed_at(position, *, cuts=False):
    """Flips the lowest bit of one byte of a stream, or ends the stream there."""
    passed = 0

    def change(data):
        nonlocal passed
        at, passed = position - passed, passed + len(data)
        if not 0 <= at < len(data):
            return data
        return None if cuts else data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]

    return change


@pytest.mark.parametrize(("lower", "higher"), [(ACCESS, ACCESS), (OLD, ACCESS), (ACCESS, OLD)])
async def test_a_tap_sees_values_and_identities_only_beside_an_earlier_release(lower, higher):
    up, down = bytearray(), bytearray()
    async with scene(level=lower) as it:
        await it.dial(await it.relay(tap(up), tap(down)), level=higher)
        await it.connected()
        large = [2, VALUE * 30_000]  # many records, and more than is encrypted at once
        for sender, receiver in ((it.lower, 2), (it.higher, 1)):
            for message in ([1, VALUE], large):
                assert sender.send(receiver, message)
                sender.flush()
        for recorder in (it.one, it.two):
            await recorder.saw("messages", times=2)
            assert recorder.messages() == [[1, VALUE], large]
        assert not any(it.lower.failed_handshakes.values())
    for seen in (up, down):
        assert (VALUE in seen, b"client-" in seen) == (OLD in (lower, higher),) * 2


async def test_a_replayed_handshake_is_noticed(caplog):
    recorded = bytearray()
    async with scene() as it:
        await it.dial(await it.relay(tap(recorded)))
        await it.connected()
        again = await it.raw()
        again.writer.write(recorded)
        await again.hung_up()
        await until(lambda: it.lower.failed_handshakes["malformed"] == 1)
        assert it.one.count("connected") == 1
        assert it.lower.connected(2)
    assert "connection from 127.0.0.1: the TLS handshake failed" in caplog.text


async def test_a_relay_that_ends_tls_on_both_sides_is_noticed(caplog):
    read = bytearray()

    async def relay(reader, writer):
        near, far = RawPeer(reader, writer), await it.raw()
        far.writer.write(await near.reader.readexactly(HELLO_BYTES))
        near.writer.write(await far.reader.readexactly(HELLO_BYTES))
        to_far, to_near = (TlsSession(CERTIFICATE.contexts, accepts=each) for each in (False, True))
        far.writer.write(to_far.shake_hands(b""))
        for peer, tls in ((far, to_far), (near, to_near)):
            while not tls.is_ready:
                peer.writer.write(tls.shake_hands(await peer.read()))
        read.extend(to_near.decrypt(b"") or to_near.decrypt(await near.read()))
        far.writer.write(to_far.encrypt(bytes(read)))
        await far.hung_up()
        await near.close()

    async with scene() as it, await asyncio.start_server(relay, "127.0.0.1", 0) as server:
        await it.dial(Address(*server.sockets[0].getsockname()))
        await it.noticed("proof")
        await until(lambda: it.higher.failed_handshakes["unfinished"])
        assert it.two.calls == []
    assert b"client-2" in read, "the relay has passed on the true proof"
    assert "its handshake was replayed, relayed or modified" in caplog.text


async def test_a_relay_that_removes_both_offers_of_tls_is_noticed():
    async with scene() as it:
        await it.dial(await it.relay(changed_at(FLAGS_AT), changed_at(FLAGS_AT)))
        await it.noticed("proof")


def test_a_peer_that_knows_the_level_is_refused_in_the_clear():
    for role, other_role in (
        (HandshakeRole.DIALER, HandshakeRole.ACCEPTOR),
        (HandshakeRole.ACCEPTOR, HandshakeRole.DIALER),
    ):
        clear, other = side(role, tls=False), side(other_role)
        converse(*((clear, other) if role is HandshakeRole.DIALER else (other, clear)))
        assert clear.refused_by_peer.code == RefusalCode.PROTOCOL_VERSION
        assert "offers no TLS" in clear.refused_by_peer.message


@pytest.mark.parametrize("position", [0, 13, 30, HELLO_BYTES, HELLO_BYTES + 20, 600])
async def test_a_changed_handshake_is_noticed(position, caplog):
    async with scene() as it:
        await it.dial(await it.relay(changed_at(position)))
        await it.noticed("proof", "malformed", "unfinished")
        assert it.two.calls == []
    assert "connection from 127.0.0.1: " in caplog.text


@pytest.mark.parametrize("position", [0, HELLO_BYTES, 600])
async def test_a_cut_handshake_is_noticed(position, caplog):
    async with scene() as it:
        await it.dial(await it.relay(changed_at(position, cuts=True)))
        await it.noticed("unfinished")
    assert " during the handshake" in caplog.text


async def test_a_changed_record_breaks_the_link_and_is_not_delivered(caplog):
    is_on = False

    def change(data):
        return data[:-1] + bytes([data[-1] ^ 1]) if is_on else data

    async with scene() as it:
        await it.dial(await it.relay(change))
        await it.connected()
        is_on = True
        it.higher.send(1, [1, VALUE])
        it.higher.flush()
        await it.one.saw("disconnected")
        assert it.one.messages() == []
    assert "node 2: connection lost: a TLS record was corrupted or modified" in caplog.text


async def test_handshakes_of_tls_are_limited_in_number_and_time(caplog):
    async with scene(unauthenticated_max=1) as it:
        stalled, dialer = await it.raw(), side(HandshakeRole.DIALER)
        stalled.writer.write(dialer.start())
        stalled.writer.write(dialer.receive(await stalled.reader.readexactly(HELLO_BYTES)))
        assert await stalled.read()
        await (await it.raw()).hung_up()
        it.timers.advance(5.1)
        await stalled.hung_up()
        await until(lambda: it.lower.failed_handshakes["unfinished"] == 2)
    assert "too many connections are waiting" in caplog.text
    assert "the handshake took more than 5.0 s" in caplog.text


async def test_failed_handshakes_do_not_fill_the_log(caplog):
    count = UNPROVEN_LINES_MAX + 5
    async with scene() as it:
        for version in range(2, 2 + count):
            peer = await it.raw()
            peer.writer.write(b"FLO PEER" + bytes([version]) + bytes(HELLO_BYTES))
            await peer.hung_up()
        await until(lambda: it.lower.failed_handshakes["malformed"] == count)
        assert len(caplog.messages) == UNPROVEN_LINES_MAX
        it.timers.advance(61)
    assert caplog.messages[-1] == "5 more handshakes have failed in the last minute"


async def test_an_idle_link_is_pinged_and_a_silent_one_given_up():
    async with scene() as it:
        peer, dialer = await it.raw(), side(HandshakeRole.DIALER)
        await peer.shake_hands(dialer)
        await it.one.saw("connected")
        it.timers.advance(1.0)
        assert dialer.tls.decrypt(await peer.read()) == PING
        it.timers.advance(1.0)
        assert it.lower.connected(2)
        it.timers.advance(0.5)
        await it.one.saw("disconnected")


async def test_a_peer_that_does_not_read_is_cut_off():
    async with scene(frame_bytes_max=1 << 20, unsent_bytes_max=2 << 20) as it:
        await (await it.raw()).shake_hands(side(HandshakeRole.DIALER))
        await it.one.saw("connected")
        message, accepted = pack_message([1, bytes(1 << 19)]), 0
        while accepted < 200 and it.lower.send_packed(2, message):
            it.lower.flush()
            accepted += 1
        assert 3 <= accepted < 200
        await it.one.saw("disconnected")


@pytest.mark.parametrize("chunk_bytes", [1, 47, 49, 400])
def test_any_split_of_the_bytes_will_do(chunk_bytes):
    dialer, acceptor = side(HandshakeRole.DIALER), side(HandshakeRole.ACCEPTOR)
    converse(dialer, acceptor, chunk_bytes=chunk_bytes)
    assert (dialer.done, acceptor.done) == (True, True)
    assert (dialer.refused_by_peer, acceptor.refused_by_peer) == (None, None)
    assert dialer.tls._session.version() == "TLSv1.3"
    sent = dialer.tls.encrypt(b"one") + dialer.tls.encrypt(b"two")
    chunks = [sent[at : at + chunk_bytes] for at in range(0, len(sent), chunk_bytes)]
    assert b"".join(map(acceptor.tls.decrypt, chunks)) == b"onetwo"


def test_the_end_of_tls_ends_the_link():
    dialer, acceptor = side(HandshakeRole.DIALER), side(HandshakeRole.ACCEPTOR)
    converse(dialer, acceptor)
    with pytest.raises(ssl.SSLWantReadError):
        dialer.tls._session.unwrap()
    with pytest.raises(TlsError, match="closed the TLS session"):
        acceptor.tls.decrypt(dialer.tls.encrypt(b"") + b"and more")


async def test_a_node_without_peers_makes_no_certificate(monkeypatch):
    monkeypatch.setattr(certificate, "_self_signed", partial(pytest.fail, "it was made"))
    alone = network(1, Recorder(), {}, level=ACCESS)
    await alone.start()
    await alone.close()


def test_each_start_has_its_own_certificate():
    assert Certificate().contexts.digest != CERTIFICATE.contexts.digest


@pytest.mark.parametrize(
    ("one", "other"),
    [
        (A, A + b"\n" + B),
        (A + b"\n" + B, B + b"\n" + A),
        (B + b"\n" + A, B),
        (b"\xef\xbb\xbf" + A + b"\r\n" + B, A),
        (A + b"\r\nwrapped", A + b"wrapped\n" + B),
    ],
)
def test_neighbouring_steps_of_a_change_of_the_secret_connect(one, other):
    for first, second in ((one, other), (other, one)):
        dialer, acceptor = (
            side(HandshakeRole.DIALER, secret=first),
            side(HandshakeRole.ACCEPTOR, secret=second),
        )
        converse(dialer, acceptor)
        assert (dialer.done, acceptor.done) == (True, True)


def test_a_dropped_secret_is_refused():
    with pytest.raises(WrongProofError):
        converse(
            side(HandshakeRole.DIALER, secret=A + b"\n" + B), side(HandshakeRole.ACCEPTOR, secret=B)
        )


async def test_an_earlier_release_that_has_only_one_of_the_lines_is_reached():
    async with scene(level=OLD, secret=A) as it:
        await it.dial(it.lower.listen_address, secret=A + b"\n" + B)

        def is_connected():
            it.timers.advance(0.0001)  # towards the next dial
            return it.lower.connected(2)

        await until(is_connected)
        assert it.lower.failed_handshakes["proof"] == 1, "the whole file is tried first"
