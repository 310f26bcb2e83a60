"""Links between the members of one machine: Unix sockets, the proof of the secret, and no TLS."""

import pytest

from cluster.levels import NEWEST
from cluster.peers.certificate import Certificate
from cluster.peers.handshake import (
    NONCE_BYTES,
    Handshake,
    HandshakeError,
    HandshakeRole,
    WrongProofError,
)
from tests.support.systems import linux_only
from tests.support.waiting import until
from tests.unit.peers.kit import NOWHERE, SECRET, Recorder, accept_all, converse, identity, network

FLAGS_AT = 11


def side(role, *, is_local, secret=SECRET):
    own = identity(int(role))._replace(level=NEWEST, is_new=True)
    return Handshake(
        role,
        own,
        secret=secret,
        nonce=bytes([role]) * NONCE_BYTES,
        verify=accept_all,
        certificate=Certificate(),
        is_local=is_local,
    )


def test_a_local_link_has_the_supplement_and_no_tls():
    sides = [side(role, is_local=True) for role in HandshakeRole]
    converse(*sides)
    for each in sides:
        assert (each.done, each.tls, each.refused_by_us) == (True, None, None)
        assert each.peer.is_new


def test_a_local_link_needs_the_secret():
    with pytest.raises(WrongProofError):
        converse(
            side(HandshakeRole.DIALER, is_local=True, secret=b"x" * 32),
            side(HandshakeRole(2), is_local=True),
        )


@pytest.mark.parametrize("local", HandshakeRole)
def test_tcp_takes_no_local_handshake(local):
    with pytest.raises(HandshakeError, match="Unix socket"):
        converse(*[side(role, is_local=role is local) for role in HandshakeRole])


def test_changing_the_flags_on_the_way_does_not_help():
    def flagged(hello, flags):
        return hello[:FLAGS_AT] + bytes([flags]) + hello[FLAGS_AT + 1 :]

    dialer, acceptor = (
        side(HandshakeRole.DIALER, is_local=True),
        side(HandshakeRole.ACCEPTOR, is_local=False),
    )
    proof = dialer.receive(flagged(acceptor.receive(flagged(dialer.start(), 0)), 2))
    with pytest.raises(WrongProofError):
        acceptor.receive(proof)


async def exchange(one, two, heard):
    try:
        await two.start()
        await heard.saw("connected", 2)
        await until(lambda: two.send(1, [1, b"hello"]))
        two.flush()
        await heard.saw("messages", 2, [[1, b"hello"]])
        return two._links[1].handshake
    finally:
        await two.close()
        await one.close()


@linux_only
async def test_members_meet_in_a_deep_folder_that_only_they_can_enter(tmp_path):
    folder, heard = tmp_path / ("long" * 50), Recorder()
    folder.mkdir()
    folder.chmod(0o770)
    (folder / "1").touch()  # Of a killed process.
    one = network(1, heard, {}, level=NEWEST, socket_folder=folder)
    await one.start()
    assert [each.stat().st_mode & 0o777 for each in (folder, folder / "1")] == [0o700, 0o600]
    two = network(2, Recorder(), {1: NOWHERE}, level=NEWEST, socket_folder=folder)
    assert (await exchange(one, two, heard)).tls is None
    assert not list(folder.iterdir())


async def test_without_the_folder_members_use_tcp_and_tls(tmp_path, caplog):
    folder, heard = tmp_path / "link", Recorder()
    folder.symlink_to(tmp_path)
    one = network(1, heard, {}, level=NEWEST, socket_folder=folder)
    await one.start()
    two = network(2, Recorder(), {1: one.listen_address}, level=NEWEST, socket_folder=folder)
    assert (await exchange(one, two, heard)).tls is not None
    assert "on this machine connect over TCP and TLS" in caplog.text
