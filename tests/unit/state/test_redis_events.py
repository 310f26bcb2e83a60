"""Keyspace notifications of a replica that leads. tests/resp compares them with those of Redis."""

import pytest

from cluster.levels import LARGE_REDIS
from cluster.primitives.kv import keyspace, notifier
from cluster.primitives.redis.event_rules import RULES
from cluster.primitives.redis.event_setting import flags_of, letters_of
from cluster.primitives.redis.table import PUBLIC, look_up
from cluster.primitives.transaction.layouts import TXN_COMMIT
from cluster.state.packing import unpack
from flo.wire.messages.engine_terms import ENGINE
from flo.wire.messages.redis import SCRIPTED, TAGGED
from flo.wire.resp import decode_reply
from tests.resp.scenarios import Scenario
from tests.unit.state import helpers
from tests.unit.state.helpers import Bench, Triple, open_session, within
from tests.unit.state.redis_bench import PREFIX, RedisBench, in_round, multi, native, redis


class Leader(RedisBench):
    def __init__(self, flags="KEAn"):
        super().__init__()
        self.replica.notifier.lead(1)
        assert self(["FLO.SETEVENTS", 1, flags], flags=0, namespace=ENGINE) == b"OK"

    def events(self):
        batches, self.replica.notifier.batches = self.replica.notifier.batches, []
        words = [word for batch in batches for word in unpack(batch[3])]
        return list(zip(words[::2], words[1::2], strict=True))

    def told(self):
        return "; ".join(b" ".join(each).decode() for each in self.events())

    def versions(self):
        with self.read() as txn:
            rows = keyspace.scan(txn, PREFIX, b"")
            return {full[len(PREFIX) :]: each.version for full, each in rows}


@pytest.fixture
def leader():
    return Leader("KEA")


def test_every_command_that_writes_has_a_rule():
    writers = {row.name for row in PUBLIC.values() if row.is_write and not row.is_script}
    silent = {"flushdb", "xack", "script|flush"}
    assert writers - silent == set(RULES)


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.extended(after=1)
def test_each_changed_key_has_an_event_and_a_follower_has_the_same_state(seed):
    leader, versions, names = Leader(), {}, set()
    for step in Scenario(seed, 2, is_spread=False).steps:
        row = look_up(PUBLIC, step.command)
        if row is None or not row.is_write or row.is_script or row.name not in RULES:
            continue
        leader.one(redis(step.command))
        events, before, versions = leader.events(), versions, leader.versions()
        changed = {key for key in {*before, *versions} if before.get(key) != versions.get(key)}
        assert changed <= {key for _, key in events}, step.command
        assert {*versions} - {*before} <= {key for name, key in events if name == b"new"}
        names |= {name for name, _ in events}
    assert len(names) > 15

    follower = Bench()
    assert follower.replica.apply(leader.log, len(leader.log)) == leader.results
    assert follower.replica.digest() == leader.replica.digest()
    assert follower.replica.notifier.batches == []


def test_a_pipeline_whose_head_is_held_has_an_event_for_each_command(leader):
    leader.one(redis("RPUSH l a b", "RPUSH l c", "RPUSH l d", "LPOP l", "LPOP l 2", "LPOP l"))
    assert leader.told() == "rpush l; rpush l; rpush l; lpop l; lpop l; lpop l; del l"


def test_an_undone_transaction_has_no_events(leader):
    too_much = ["ZRANDMEMBER", "z", -(10**7)]
    results = leader.run(redis("SET a 1"), multi("DEL a", "ZADD z 1 m", too_much))
    assert results[1][0] != 0
    leader("DEL a")
    assert leader.told() == "set a; del a"


def test_a_script_has_its_events_once_and_only_with_its_effects(leader):
    script = ["EVAL", "redis.call('set', 'a', 1) redis.call('del', 'a', 'b')", 0]
    with leader.replica.view() as (txn, stamp_ms):
        leader.replica.begin_round(txn, stamp_ms).run(redis(script, flags=TAGGED | SCRIPTED))
    assert leader.told() == ""
    in_round(leader, script)
    assert leader.told() == "set a; del a"
    in_round(leader, ["EVAL", f"{script[1]} redis.call('zrandmember', 'z', 1) error('x')", 0])
    assert leader.told() == "set a; del a"
    undone = "redis.call('zadd', 'z', 1, 'm') redis.call('zrandmember', 'z', -1e7)"
    in_round(leader, ["EVAL", undone, 0])
    assert leader.told() == ""


def test_a_repeated_request_a_replay_and_entries_of_an_earlier_term_have_none(leader):
    session = leader.one(open_session(7))[1]
    for _ in range(2):
        leader.one(within(Triple(session, 1, 1), redis("INCR a")))
    assert leader.told() == "incrby a"
    leader.crash()
    leader.replica.notifier.lead(2)
    leader("SET earlier 1")
    assert leader.told() == ""


def test_expired_comes_once_and_before_the_events_of_the_command_that_meets_the_key(leader):
    leader.one(redis(*[f"SET {key} 1 PX 10" for key in "abcd"], "XADD e * f v", "PEXPIRE e 10"))
    leader.events()
    leader.one(multi("GET c", "SET x 1", "DEL c", "RPUSH b 1", "XADD e * f v"), at_ms=10)
    first, _, rest = leader.told().partition("xadd e; ")
    assert first == "expired c; set x; expired b; rpush b; expired e; "
    assert sorted(rest.split("; ")) == ["expired a", "expired d"]


def test_a_key_that_the_cleanup_has_not_reached_expires_once(leader):
    leader.one(redis(*[f"SET k{each} 1 PX 10" for each in range(300)], "SET last 1 PX 11"))
    leader.events()
    leader("DEL last", at_ms=20)
    assert leader.replica.events_due_ms <= leader.replica.stamp_ms
    leader.audit()
    events = leader.events()
    assert len(events) == len(set(events)) == 301


def test_flos_own_changes_have_no_events_but_their_keys_expire(leader):
    leader.run(native(helpers.put(b"a", b"1", ttl_ms=5)), native(helpers.put(b"b", b"1", ttl_ms=5)))
    leader.run(native(helpers.put(b"c", b"1")), native(helpers.delete(b"c")))
    leader.run(helpers.put(b"no-number", b"1", ttl_ms=5))
    leader("SET no-number-either 1 PX 5", flags=0, namespace=b"default")
    assert leader.told() == ""
    refused = [native(helpers.put(b"a", b"2")), native(helpers.put(b"c", b"", cas=9))]
    commit = (TXN_COMMIT, 0, 0, 0, 1, [(each[0], *each[4:]) for each in refused])
    results = leader.run(commit, native(helpers.put(b"b", b"2")), at_ms=5)
    assert results[0][0] != 0
    assert leader.told() == "expired a; expired b"


def test_flushed_keys_do_not_expire(leader):
    leader.one(redis("SET a 1 PX 5"))
    leader.events()
    leader.one(redis("FLUSHDB"), at_ms=9)
    leader.audit()
    assert leader.told() == ""


def test_the_events_of_an_entry_are_limited_and_go_in_short_batches(leader, monkeypatch):
    monkeypatch.setattr(notifier, "ENTRY_BYTES_MAX", 200_000)
    leader(["MSET", *[word for each in range(1500) for word in (f"{each:0104}", 1)]])
    batches = leader.replica.notifier.batches
    assert (sum(each[2] for each in batches), leader.replica.notifier.lost) == (1000, 500)
    assert max(len(each[3]) for each in batches) < 40_000


def test_the_highest_version_of_the_setting_stays_and_only_a_node_sets_it(leader):
    def change(version, flags, namespace=ENGINE):
        leader(["FLO.SETEVENTS", version, flags], flags=0, namespace=namespace)
        return letters_of(leader.replica.notifier.flags)

    assert [change(3, "El"), change(2, "Kh"), change(3, "K$")] == [b"lE"] * 3
    assert change(4, "KA", b"default") == b"lE"
    leader.restart()
    assert leader("FLO.EVENTS") == [3, flags_of(b"lE")]
    assert [change(4, "A"), change(5, "Kx")] == [b"", b"xK"]


def test_the_setting_needs_its_level():
    bench = Bench()
    bench.rise(LARGE_REDIS - 1)
    result = bench.one(redis("FLO.SETEVENTS 1 KEA", flags=0, namespace=ENGINE))
    assert "finish the upgrade" in decode_reply(result[2][0]).message
    assert bench.replica.notifier.flags == 0
