"""Certificates that change, break and end, also while connections run."""

import os
import ssl
import threading

import pytest

from cluster import Node, NodeConfig, StartError, TlsConfig
from cluster.config import certificates
from cluster.config.certificates import LOOK_S, SETTLE_S, Certificates
from tests.access.certificates import Authority, serial_of, write
from tests.access.tls_kit import answer_to, resp, served
from tests.integration.monitor.watched import SetClock
from tests.support.waiting import until

DAY_S = 86_400


class Followed:
    def __init__(self, authority, config):
        self.clock = SetClock()
        self.certificates = Certificates(config, self.clock)
        self.client = authority.client_context()

    def look(self, seconds=2 * LOOK_S):
        """Lets time pass, with ticks."""
        for _ in range(int(seconds / LOOK_S)):
            self.clock.skipped_s += LOOK_S
            self.certificates.tick()
            self.certificates._reader.join()

    def shake_hands(self):
        up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
        client = self.client.wrap_bio(down, up, server_hostname="localhost")
        server = self.certificates.context.wrap_bio(up, down, server_side=True)
        for side in (client, server):
            with pytest.raises(ssl.SSLWantReadError):
                side.do_handshake()
        client.do_handshake()
        server.do_handshake()
        return client

    def serial(self):
        return serial_of(self.shake_hands())


@pytest.fixture
def authority(tmp_path):
    return Authority(tmp_path)


def _fifo(path):
    path.unlink()
    os.mkfifo(path)


BREAKS = {
    "cannot read {certificate}: No such": lambda a, files: files.certificate.unlink(),
    "cannot read {key}: No such": lambda a, files: files.key.unlink(),
    "{certificate} contains no certificate": lambda a, files: write(files.certificate, b"\xffjunk"),
    "{key} contains no private key": lambda a, files: write(files.key, b""),
    "{key} does not match the certificate in {certificate}": lambda a, files: write(
        files.key, a.server("other").key.read_bytes()
    ),
    "{key} has a password": lambda a, files: a.server(password="sesame"),
    "{key} is not a regular file": lambda a, files: _fifo(files.key),
    "{key} has more than 1048576 bytes": lambda a, files: write(files.key, bytes(2 << 20)),
}


@pytest.mark.parametrize("says", BREAKS)
def test_files_that_cannot_be_used_leave_the_former_in_force(authority, says):
    files = authority.server()
    followed = Followed(authority, files.config())
    BREAKS[says](authority, files)
    says = says.format(**files._asdict())
    followed.look(SETTLE_S + 2 * LOOK_S)
    assert says in followed.certificates.problem
    assert followed.serial() == files.serial
    with pytest.raises(StartError) as refused:
        Certificates(files.config(), followed.clock)
    assert says in str(refused.value)

    mended = authority.server(days=30)
    followed.look()
    assert (followed.certificates.problem, followed.serial()) == ("", mended.serial)
    assert followed.certificates.ends_ms == mended.ends.timestamp() * 1000


async def test_a_node_does_not_start_with_them(authority, tmp_path):
    files = authority.server()
    config = NodeConfig(
        tmp_path / "data",
        listen="127.0.0.1:0",
        peer_listen="127.0.0.1:0",
        tls=files.config(files.key),
    )
    with pytest.raises(StartError, match=r"server\.key contains no certificate"):
        await Node(config).start()
    assert not config.data_dir.exists()


def test_certificate_and_key_may_change_one_after_the_other(authority, monkeypatch):
    files, new = authority.server(), authority.server("new")
    followed = Followed(authority, files.config())
    monkeypatch.setattr(followed.clock, "monotonic", lambda: 1e9 + followed.clock.skipped_s)
    followed.look()
    os.replace(new.certificate, files.certificate)
    followed.look(SETTLE_S - LOOK_S)
    assert (followed.certificates.problem, followed.serial()) == ("", files.serial)
    os.replace(new.key, files.key)
    followed.look()
    assert (followed.certificates.problem, followed.serial()) == ("", new.serial)


def test_the_swap_of_a_link_is_followed_with_the_protocols(authority, tmp_path):
    """As Kubernetes updates the volume of a secret."""
    issued = []
    for name in ("..one", "..two"):
        (tmp_path / name).mkdir()
        issued.append(authority.server(f"{name}/tls"))
    (tmp_path / "..data").symlink_to("..one")
    for name in ("tls.pem", "tls.key"):
        (tmp_path / name).symlink_to(f"..data/{name}")
    followed = Followed(authority, TlsConfig(tmp_path / "tls.pem", tmp_path / "tls.key"))
    for context in (followed.certificates.context, followed.client):
        context.set_alpn_protocols(["h2"])
    assert followed.serial() == issued[0].serial
    (tmp_path / "..next").symlink_to("..two")
    os.replace(tmp_path / "..next", tmp_path / "..data")
    followed.look()
    assert followed.serial() == issued[1].serial
    assert followed.shake_hands().selected_alpn_protocol() == "h2"


@pytest.mark.parametrize(
    ("days", "says"), [({"days": -1}, "expired on"), ({"from_days": 1}, "is not valid before")]
)
def test_a_valid_certificate_is_not_given_up_for_one_that_is_not(authority, days, says):
    files = authority.server(days=2)
    followed = Followed(authority, files.config())
    new = authority.server(**days)
    followed.look(SETTLE_S + 2 * LOOK_S)
    assert f"{files.certificate} {says}" in followed.certificates.problem
    assert followed.serial() == files.serial
    followed.clock.wall_ahead_s = 3 * DAY_S
    followed.look()
    assert followed.certificates.problem == ""
    assert followed.certificates.ends_ms == new.ends.timestamp() * 1000


@pytest.mark.parametrize(("days", "left"), [(5, 5), (200, 90)])
def test_a_certificate_ends_with_its_intermediate_but_not_with_a_root(tmp_path, days, left):
    root = Authority(tmp_path, days=1)
    issuer = Authority(tmp_path, "intermediate", parent=root, days=days)
    files = issuer.server(days=90)
    chain = (files.certificate, issuer.path, root.path)
    write(files.certificate, b"".join(each.read_bytes() for each in chain))
    followed = Followed(root, files.config())
    assert followed.serial() == files.serial
    assert round((followed.certificates.ends_ms - followed.clock.wall_ms()) / 1000 / DAY_S) == left


def test_a_disk_that_hangs_holds_no_tick_up(authority, monkeypatch):
    files, goes_on = authority.server(), threading.Event()
    followed = Followed(authority, files.config())
    real = certificates._bytes_of
    monkeypatch.setattr(certificates, "_bytes_of", lambda path: goes_on.wait() and real(path))
    try:
        for _ in range(2):
            followed.clock.skipped_s += 60
            followed.certificates.tick()
        assert "timed out" in followed.certificates.problem
        assert followed.serial() == files.serial
    finally:
        goes_on.set()
    followed.certificates._reader.join()
    followed.look()
    assert followed.certificates.problem == ""


async def test_connections_go_on_while_the_files_change_and_break(tmp_path, monkeypatch):
    monkeypatch.setattr(certificates, "LOOK_S", 0.01)
    monkeypatch.setattr(certificates, "SETTLE_S", 0.05)
    async with served(tmp_path) as node, node.connect() as (reader, writer):
        followed = node.core.certificates

        async def counted():
            writer.write(resp("INCR", "n"))
            return await reader.readline()

        assert await counted() == b":1\r\n"
        new = node.authority.server(days=30)
        await until(lambda: followed.ends_ms == new.ends.timestamp() * 1000)
        assert (await node.serial(), await counted()) == (new.serial, b":2\r\n")
        write(new.key, b"junk")
        await until(lambda: "no private key" in followed.problem)
        assert (await node.serial(), await counted()) == (new.serial, b":3\r\n")

        monkeypatch.setattr(followed, "_clock", SetClock())
        followed._clock.wall_ahead_s = 31 * DAY_S
        ended = node.authority.server(days=-1)
        await until(lambda: followed.ends_ms == ended.ends.timestamp() * 1000)
        with pytest.raises(ssl.SSLCertVerificationError, match="expired"):
            await node.serial()
        assert await counted() == b":4\r\n"


async def test_the_authorities_of_clients_change(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(certificates, "LOOK_S", 0.01)
    caplog.set_level("INFO", "flo.node")
    old, new = Authority(tmp_path / "old", "old"), Authority(tmp_path / "new", "new")
    async with served(tmp_path, client_ca=old.path) as node:
        of_old, of_new = (node.authority.client_context(each.client()) for each in (old, new))

        async def gets_in(context):
            try:
                return await answer_to(node.port, resp("QUIT"), ssl=context) == b"+OK\r\n"
            except ssl.SSLError:
                return False

        contexts = (node.context, of_old, of_new)
        assert [await gets_in(each) for each in contexts] == [False, True, False]
        assert "did not return a certificate" in caplog.text
        async with node.connect(of_old) as (reader, writer):
            writer.write(resp("PING"))
            assert await reader.readline() == b"+PONG\r\n"
            write(old.path, new.path.read_bytes())
            await until(lambda: "the TLS files have changed" in caplog.text)
            assert [await gets_in(each) for each in contexts] == [False, False, True]
            writer.write(resp("PING"))
            assert await reader.readline() == b"+PONG\r\n"
