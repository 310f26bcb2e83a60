"""The cluster's secret is changed while it runs, and a lost disk is replaced afterwards."""

import asyncio
import shutil
from codecs import BOM_UTF8
from contextlib import ExitStack, closing
from itertools import permutations

import pytest

from cluster.config.node import Limits
from cluster.control.admission import admit, own_identity
from cluster.control.bootstrap_config import BootstrapParameters
from cluster.control.data_directory import DataDirectory, read_founding
from cluster.control.keyring import Keyring, _derived
from cluster.peers.identity import RefusalCode
from cluster.peers.secret import load_secret
from cluster.util.addresses import parse_members
from flo import FloClient
from flo._util.key_files import secret_lines
from flo.wire.messages.secret import SecretBytes, SecretDecrypt, SecretEncrypt
from tests.access.kit import PATIENCE_S, has_new_votes, running
from tests.support.waiting import until

A, B = b"a" * 32, b"b" * 32
STEPS = (A + b"\n" + B, B + b"\n" + A, B)
PEM = b"-----BEGIN OPENSSH PRIVATE KEY-----\n" + A + b"\n-----END OPENSSH PRIVATE KEY-----"


@pytest.mark.parametrize(
    ("content", "lines"),
    [
        (A, [A]),
        (BOM_UTF8 + A + b"\r\n\r\n " + B + b"\r\n", [A, B]),
        (A + b"\r\nwrapped==", [A + b"wrapped=="]),
        (b"#" + B + b"\n" + A, [A]),
        (PEM, [PEM.replace(b"\n", b"")]),
        (b" \n", [b" \n"]),
    ],
)
def test_the_secrets_of_a_file(content, lines):
    assert secret_lines(content) == lines


def test_a_file_whose_lines_are_one_secret_is_taken_as_it_is_with_a_warning(tmp_path, caplog):
    path = tmp_path / "secret"
    path.touch(mode=0o600)
    for content, warnings in ((BOM_UTF8 + A + b"\r\n" + B, 0), (A + b"\nshort", 1)):
        path.write_bytes(content + b"\r\n")
        assert load_secret(path) == content
        assert caplog.text.count("count as one secret") == warnings


# The keys of the secrets of functions


def opens(keyring, sealer):
    return keyring.open(b"n", b"s", sealer.seal(b"n", b"s", b"v")) == b"v"


def of_earlier_release(content):
    """It knows one key, that of the whole file."""
    keyring = Keyring()
    keyring.learn([keyring.wrap(_derived(content))[1]])
    return keyring


@pytest.mark.parametrize("content", [A + b"\n" + B, BOM_UTF8 + A, A + b"\nwrapped"])
def test_the_key_of_the_whole_file_is_used_while_earlier_releases_can_take_part(tmp_path, content):
    is_mixed = True
    for _ in range(2):
        keyring = Keyring(content)
        keyring.keep_in(tmp_path, lambda: is_mixed)
        assert opens(of_earlier_release(content), keyring)
        assert keyring.retired == []
    sealed = keyring.seal(b"n", b"s", b"v")
    is_mixed = False
    first_line = Keyring(secret_lines(content)[0])
    assert opens(first_line, keyring)
    later = Keyring(content)
    later.keep_in(tmp_path)
    first_line.learn([later.wrap(key)[1] for key in later.retired])
    assert first_line.open(b"n", b"s", sealed) == b"v"


def test_a_line_that_is_added_during_an_upgrade_changes_no_key_and_is_not_given_away(tmp_path):
    for content in (A, STEPS[0], STEPS[0]):
        keyring = Keyring(content)
        keyring.keep_in(tmp_path, lambda: True)
        assert opens(of_earlier_release(A), keyring)
        assert keyring.retired == []


def test_the_lines_of_a_key_file_with_a_byte_order_mark_can_be_swapped():
    before, after = (Keyring(None, BOM_UTF8 + lines) for lines in STEPS[:2])
    assert opens(before, after)
    assert opens(after, before)


# The id of the cluster


@pytest.fixture
def opened(tmp_path):
    def open_one(node, secret, *, partitions=2, repair_ms=0):
        members = parse_members("1=a:1,2=b:1,3=c:1,4=d:1,5=e:1")
        founding = BootstrapParameters(members, None, partitions, secret_fingerprint=secret)
        path = tmp_path / f"{node}-{secret}"
        directory = DataDirectory(path, node, founding, fsync=lambda _: None)
        directory.generation = repair_ms  # As `--repair` of an earlier release has set it.
        return stack.enter_context(closing(directory))

    with ExitStack() as stack:
        yield open_one


def meet(one, other):
    """The codes of their verdicts; 0 accepts."""
    told = own_identity(other, "h:1"), own_identity(one, "h:1")
    return [getattr(admit(*each), "code", 0) for each in zip((one, other), told, strict=True)]


def test_new_directories_take_over_the_id_also_after_they_have_met_each_other(opened):
    one, two, late = opened(1, "first"), opened(2, "first"), opened(5, "next")
    three, four = (opened(node, "next", repair_ms=1) for node in (3, 4))
    first_id = one.founding.cluster_id
    assert meet(one, two) == meet(three, four) == meet(three, late) == [0, 0]
    assert meet(one, three) == meet(three, four) == meet(late, four) == [0, 0]
    for each in (one, two, three, four, late):
        assert read_founding(each.path).cluster_id == first_id
        assert not each.is_new


@pytest.mark.parametrize("meets_it_again", [False, True])
def test_an_emptied_founder_is_not_taken_for_the_first_directory(opened, tmp_path, meets_it_again):
    first = {node: opened(node, "s") for node in range(1, 6)}
    for one, other in permutations(first.values(), 2):
        assert meet(one, other) == [0, 0]
        one.record_met(other.node_id)
    for node in (1, 2):
        first[node].path = first[node].path.rename(tmp_path / f"put-aside-{node}")
    one, two = opened(1, "s"), opened(2, "s")
    assert meet(one, two) == [0, 0]
    one.record_met(2)
    two.record_met(1)
    assert meet(first[3], one) == [RefusalCode.INCARNATION, 0]
    one.succeed()
    if meets_it_again:
        assert meet(one, two) == [RefusalCode.INCARNATION, 0]
    assert meet(one, first[2]) == [0, 0]


def test_no_id_is_taken_over_from_or_by_another_cluster(opened):
    refused = [RefusalCode.OTHER_CLUSTER] * 2
    one, two, three, four = (opened(n, "first" if n < 3 else "other") for n in (1, 2, 3, 4))
    assert meet(one, three) == refused, "neither knows better"
    assert meet(one, two) == meet(three, four) == [0, 0]
    assert meet(one, three) == refused, "each has its cluster"
    assert meet(one, opened(5, "next", partitions=3, repair_ms=1)) == refused


def test_an_emptied_directory_does_not_pass_for_the_founding_one(opened):
    one = opened(1, "first")
    assert meet(one, opened(2, "first")) == [0, 0]
    assert meet(one, opened(2, "next"))[0] == RefusalCode.INCARNATION


# Three nodes


async def test_no_call_fails_no_secret_is_lost_and_a_disk_can_be_replaced(tmp_path):
    sealed, written = {}, []

    async def write():
        while not is_done:
            await client.kv.put(f"k{len(written)}", b"v")
            written.append(True)
            await asyncio.sleep(0.01)

    async def seal_and_open_everywhere():
        for node in nodes.nodes:
            name = b"%d" % len(sealed)
            sealed[name] = (await nodes.ask(SecretEncrypt(b"n", name, name), node)).data
        for node in nodes.nodes:
            for name, value in sealed.items():
                assert await nodes.ask(SecretDecrypt(b"n", name, value), node) == SecretBytes(name)

    async def restart(node, **settings):
        await nodes.start(node, **settings)
        await nodes.nodes[node].ready(PATIENCE_S)
        network, count = nodes.nodes[node]._core._network, len(written)
        await until(lambda: all(network.connected(n) for n in nodes.nodes if n != node))
        await until(lambda: len(written) > count or writer.done())

    async def id_of(node):
        async with FloClient(nodes.endpoint(node), timeout_ms=PATIENCE_S * 1000) as own:
            return (await own.cluster_status())["cluster_id"]

    settings = {"request_timeout_ms": PATIENCE_S * 1000, "limits": Limits(takeover_wait_s=0.1)}
    async with running(tmp_path, 3, secret=A, **settings) as nodes:
        endpoints = ",".join(map(nodes.endpoint, nodes.nodes))
        async with FloClient(endpoints, timeout_ms=PATIENCE_S * 1000) as client:
            first_id, is_done = await id_of(1), False
            writer = asyncio.create_task(write())
            try:
                await seal_and_open_everywhere()
                for secret in STEPS:
                    for node in (1, 2, 3):
                        await nodes.stop(node)
                        await restart(node, secret=secret)
                        await seal_and_open_everywhere()
                        assert not nodes.nodes[node]._core._network.failed_handshakes["proof"]
                await until(
                    lambda: not any(n._core._data.keyring.retired for n in nodes.nodes.values())
                )
                await nodes.stop(2)
                shutil.rmtree(nodes.settings[2]["data_dir"])
                await restart(2, secret=B)
                await until(lambda: has_new_votes(nodes.nodes[2]))
                await seal_and_open_everywhere()
                assert await id_of(2) == first_id
            finally:
                is_done = True
                await writer
            assert (await client.kv.get(f"k{len(written) - 1}")).value == b"v"
