"""The gate alone: who has which permissions, and who is ended when the keys change."""

import logging

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster import ConfigError, NodeConfig
from cluster.config.access import trusted_networks_of
from cluster.gate import refusals
from cluster.gate.callers import UNKNOWN, ConnectionOrigin, origin_of
from cluster.gate.gate import WRONG_KEYS_MAX, AccessGate
from cluster.gate.grants import ApiKey, ApiKeyTable, table_of_json
from flo._util.api_keys import digest_of, root_key
from flo.wire.messages.access import ADMIN, READ, WRITE
from flo.wire.messages.core import KvGet, KvPut, Ping
from flo.wire.messages.queue import QueuePurge
from tests.access.kit import SECRET
from tests.unit.node.kit import ManualClock

FAR = ConnectionOrigin("10.1.2.3")
REQUESTS = {
    READ: lambda namespace: KvGet(namespace, b"k"),
    WRITE: lambda namespace: KvPut(namespace, b"k", b"v"),
    ADMIN: lambda namespace: QueuePurge(namespace, b"q"),
}


def key(name, right=WRITE, scope=b"", **more):
    """Its name is also the key."""
    return ApiKey(name, digest_of(name.encode()), right, scope, **more)


def closed(*keys, **settings):
    gate = AccessGate(**settings)
    gate.set_table(ApiKeyTable(1, True, keys))
    return gate


def highest(caller, namespace):
    allowed = [right for right, make in REQUESTS.items() if not caller.refuse(make(namespace))]
    assert allowed == list(REQUESTS)[: len(allowed)], "a right includes the lower ones"
    return len(allowed)


KEYS = [key("a", READ), key("b", WRITE, b"shop"), key("c", ADMIN, b"mail"), key("d", ADMIN)]
TABLES = st.tuples(st.booleans(), st.lists(st.sampled_from(KEYS), unique=True))


@given(st.lists(TABLES, max_size=6))
def test_every_caller_has_the_rights_of_the_present_table(tables):
    gate, ended = AccessGate(), []
    callers = {}
    for name in (*"abcd", "unknown", None):
        callers[name] = gate.enter("flo", FAR, lambda name=name: ended.append(name))
        assert name is None or callers[name].present(name.encode()) is None
    had = set(callers)
    for version, (is_closed, keys) in enumerate(tables, 1):
        table = ApiKeyTable(version, is_closed, tuple(keys))
        assert table_of_json(table.to_json()) == table
        gate.set_table(table)
        known = {each.name: each for each in keys}
        for name, caller in callers.items():
            for namespace in (b"shop", b"mail"):
                expected = 0 if is_closed else ADMIN
                if name in known:
                    expected = known[name].right * (known[name].scope in (b"", namespace))
                assert highest(caller, namespace) == expected
        has = set(known) if is_closed else set(callers)
        assert sorted(ended, key=str) == sorted(had - has, key=str)
        had, ended[:] = has, []


def test_a_caller_that_has_left_is_forgotten():
    gate, ended = AccessGate(), []
    gate.enter("flo", FAR, lambda: ended.append(1)).leave()
    gate.set_table(ApiKeyTable(1, True))
    assert not ended


def test_calls_that_wait_end_when_their_connection_takes_another_key():
    gate, stops = closed(*KEYS), []
    caller = gate.enter("flo", FAR)
    caller.present(b"a")
    caller.stop_waiting = lambda: stops.append(1)
    assert (caller.present(b"a"), caller.present(b"x"), stops) == (None, refusals.WRONG_KEY, [])
    assert (caller.present(b"b"), stops) == (None, [1])


def test_required_access_refuses_every_request_before_the_first_key():
    assert AccessGate(is_required=True).enter("flo", FAR).refuse(Ping()) is refusals.NO_KEY


def test_a_key_ends_when_it_expires():
    clock, ended = ManualClock(), []
    gate = closed(key("a", expires_ms=clock.wall_ms() + 5000), clock=clock)
    caller = gate.enter("flo", FAR, lambda: ended.append(1))
    assert caller.present(b"a") is None
    clock.advance(4.9)
    gate.tick()
    assert (highest(caller, b"n"), ended) == (WRITE, [])
    clock.advance(0.2)
    gate.tick()
    assert (highest(caller, b"n"), ended) == (0, [1])
    assert caller.present(b"a") is refusals.WRONG_KEY


@pytest.mark.parametrize(
    ("peer", "is_encrypted", "is_taken"),
    [
        ("127.0.0.1", False, True),
        ("::ffff:127.0.0.1", False, True),
        ("10.0.0.5", False, True),
        ("10.0.0.6", True, True),
        ("10.0.0.6", False, False),
    ],
)
def test_each_line_of_the_secret_is_admin_on_the_machine_or_over_tls(peer, is_encrypted, is_taken):
    other = b"x" * 32
    gate = closed(secret=SECRET + b"\n" + other)
    for line in (SECRET, other):
        caller = gate.enter("flo", origin_of((peer, 1), ("10.0.0.5", 2), is_encrypted=is_encrypted))
        refusal = caller.present(root_key(line).encode())
        assert refusal is (None if is_taken else refusals.ROOT_IN_CLEAR)
        assert highest(caller, b"n") == ADMIN * is_taken


def test_trusted_networks_add_up_and_hold_for_flos_protocol_alone():
    networks = trusted_networks_of("10.1.0.0/16 write shop, 10.0.0.0/8 read, fd00::/8 admin")
    gate = closed(key("a", READ, b"mail"), networks=networks)

    def rights(protocol, host):
        caller = gate.enter(protocol, ConnectionOrigin(host))
        return highest(caller, b"shop"), highest(caller, b"mail")

    assert rights("flo", "10.1.2.3") == rights("flo", "::ffff:10.1.2.3") == (WRITE, READ)
    assert rights("flo", "10.2.0.1") == (READ, READ)
    assert rights("flo", "fd00::1") == (ADMIN, ADMIN)
    assert rights("flo", "11.0.0.1") == rights("flo", "") == (0, 0)
    assert {rights(protocol, "10.1.2.3") for protocol in ("resp", "http", "websocket")} == {(0, 0)}
    with_key = gate.enter("flo", FAR)
    with_key.present(b"a")
    assert highest(with_key, b"shop") == 0


def test_a_connection_that_has_sent_nothing_outlasts_the_first_key():
    gate, ended = AccessGate(networks=trusted_networks_of("10.0.0.0/8 write")), []
    caller = gate.enter(UNKNOWN, FAR, lambda: ended.append(1))
    gate.set_table(ApiKeyTable(1, True))
    caller.speaks("flo")
    assert (highest(caller, b"n"), ended) == (WRITE, [])


def test_wrong_keys_are_slowed_down_and_right_ones_served(caplog):
    clock = ManualClock()
    gate = closed(key("a"), clock=clock)
    caller = gate.enter("http", FAR)
    with caplog.at_level(logging.WARNING):
        answers = [caller.present(b"guess-%d" % n) for n in range(100)]
    assert answers[:WRONG_KEYS_MAX] == [refusals.WRONG_KEY] * WRONG_KEYS_MAX
    assert set(answers[WRONG_KEYS_MAX:]) == {refusals.TOO_MANY_WRONG_KEYS}
    assert (len(caplog.records), gate.refused) == (2, 100)
    assert "guess" not in caplog.text
    assert caller.present(b"a") is None
    assert gate.enter("http", ConnectionOrigin("10.9.9.9")).present(b"x") is refusals.WRONG_KEY
    clock.now += 61
    assert caller.present(b"x") is refusals.WRONG_KEY


def test_a_node_that_is_behind_tells_of_itself_and_serves_no_data():
    gate = closed(key("a", ADMIN))
    caller = gate.enter("flo", FAR)
    caller.present(b"a")
    gate.is_behind = True
    assert caller.refuse(Ping()) is None
    assert caller.refuse(KvGet(b"n", b"k")) is refusals.KEYS_BEHIND
    assert caller.present(b"made meanwhile") is refusals.KEYS_BEHIND
    assert gate.own_caller("flo").refuse(KvGet(b"n", b"k")) is None


@pytest.mark.parametrize(
    ("settings", "words"),
    [
        ({"access": "required"}, "secret_file"),
        ({"access": "yes"}, '"optional" or "required"'),
        ({"access": "required", "secret": SECRET, "is_open": True}, "contradicts"),
        ({"trusted_networks": ["10.1.0.0/16"]}, "read, write or admin"),
        ({"trusted_networks": ["10.1.0.1/16 read"]}, "host bits set"),
        ({"trusted_networks": ["10.1.0.0/16 read flo.engine"]}, "must not be reserved"),
        ({"trusted_networks": ["::1 read"] * 1001}, "at most 1000"),
    ],
)
def test_wrong_settings_name_the_remedy(settings, words):
    with pytest.raises(ConfigError, match=words):
        NodeConfig("unused", **settings)
