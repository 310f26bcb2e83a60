"""The plan, after seeded series of changes."""

import time
from collections import Counter
from contextlib import suppress
from random import Random

import pytest

from cluster.config.limits import Limits
from cluster.control import changes
from cluster.control.document import CONTROL, LEAVING, NodeRecord, Placement, decode_document
from cluster.control.placement import PARTITION_COUNT_MAX
from cluster.control.plan import planned
from flo.wire.messages.member import NODE_ID_MAX, NODES_MAX, REPLICATION_MAX, ZONE_LENGTH_MAX
from flo.wire.run_terms import DATA_BYTES_MAX
from tests.unit.members.documents import copies, founded, of_data


def set_replication(document, replication, away=()):
    return changes.configure(document, replication, {}, away)


def joined(document, zone="", away=()):
    return changes.join(document, NodeRecord(zone=zone, incarnation=f"i{document.next_id}"), away)


def changed(document, rng, zones, away):
    node, zone = rng.choice(list(document.nodes)), rng.choice(zones).strip("-")
    if document.nodes[node].state == LEAVING:
        return planned(changes.forget(document, node), away)
    with suppress(changes.ChangeRefused):
        document = rng.choice(
            [
                lambda: joined(document, zone, away),
                lambda: joined(document, zone, away),
                lambda: changes.remove(document, node, away),
                lambda: changes.set_zone(document, node, zone, away),
                lambda: set_replication(document, rng.randint(1, 6), away),
            ]
        )()
    return planned(document, away)


def is_spread(chosen, among, zones):
    """No node that is left out is in a zone with two fewer than another zone has."""
    used = Counter(zones[node] for node in chosen)
    return all(used[zones[at]] >= max(used.values()) - 1 for at in among if at not in chosen)


def check(document, *, is_all_there):
    zones = {at: each.zone for at, each in document.nodes.items() if each.state != LEAVING}
    count, control = min(document.replication, len(zones)), document.plan[CONTROL]
    assert sorted(control.nodes) == sorted(document.nodes)
    assert set(control.voters) <= set(zones)
    assert control.voter_count == max(n for n in (1, 3, 5) if n <= len(zones))
    load = Counter(node for each in of_data(document) for node in each.nodes)
    leads = Counter(each.nodes[0] for each in of_data(document))
    for each in of_data(document):
        assert len(each.nodes) == len(set(each.nodes) & set(zones)) == count
        assert each.voter_count == count - 1 + count % 2
        assert is_spread(each.nodes, zones, zones)
        if not is_all_there:
            continue
        assert is_spread(each.voters, each.nodes, zones)
        assert all(leads[at] >= leads[each.nodes[0]] - 1 for at in each.nodes)
        for old in each.nodes:
            for new in [at for at in zones if at not in each.nodes and load[at] < load[old] - 1]:
                assert not is_spread({*each.nodes, new} - {old}, zones, zones)
    if is_all_there:
        assert is_spread(control.voters, zones, zones)
    if is_all_there and len(set(Counter(zones.values()).values())) == 1:
        assert max(load.values()) - min(load[at] for at in zones) <= 1


@pytest.mark.parametrize("has_absences", [False, True])
@pytest.mark.extended(after=1)
def test_every_plan_is_spread_even_and_final(has_absences):
    for seed in range(50):
        rng = Random(seed)
        zones = rng.choice(["-", "ab", "abc", "aabc-", "abcdefg"])
        first = "".join(rng.choices(zones, k=rng.choice([1, 3, 5])))
        document = founded(first, partitions=rng.choice([1, 4, 16, 33]))
        for _ in range(12):
            away = {at for at in document.nodes if has_absences and rng.random() < 0.25}
            document = changed(document, rng, zones, away)
            check(document, is_all_there=not has_absences)
            assert planned(document, away) is document, seed
            assert planned(decode_document(document.encode()), away) == document, seed


@pytest.mark.parametrize("zones", ["---", "abc"])
@pytest.mark.parametrize("partitions", [8, 32, 100])
def test_only_the_replicas_of_the_node_that_comes_or_goes_move(zones, partitions):
    document = founded(zones, partitions=partitions)
    for at in range(6):
        before, document = document, joined(document, zones[at % 3].strip("-"))
        assert set(copies(before, document)) == {before.next_id}
    for node in (2, 9, 4, 1, 6, 5):
        before, document = document, changes.forget(changes.remove(document, node), node)
        held = sum(node in each.nodes for each in of_data(before))
        assert len(copies(before, document)) == held


def test_fewer_replicas_copy_nothing_and_more_keep_voters_and_leaders():
    before = founded("-----", partitions=20)
    assert not copies(before, set_replication(before, 1))
    for old, new in zip(of_data(before), of_data(set_replication(before, 4)), strict=True):
        assert new.voters == old.voters


def test_the_plan_of_a_founding_needs_no_rebalance():
    for zones in ("-", "--", "---", "abc", "----", "aabb", "abcab", "-------", "abcabc"):
        for replication in range(1, len(zones) + 1):
            document = founded(zones, replication, 16)
            assert planned(document) is document, (zones, replication)


def test_an_even_founding_keeps_its_voters_until_the_replication_changes():
    document = changes.set_zone(founded("----", 2), 1, "a")
    assert document.plan[CONTROL].voter_count == 4
    document = set_replication(changes.remove(joined(document), 2), 2)
    assert {each.voter_count for each in of_data(document)} == {2}
    document = set_replication(set_replication(document, 3), 2)
    assert {each.voter_count for each in of_data(document)} == {1}


def test_a_node_that_is_away_gets_nothing_keeps_its_own_and_goes_first():
    before = founded("-----", partitions=20)
    assert planned(before, {5}) is before
    assert 5 not in copies(before, changes.remove(before, 1, {5}))
    fewer = set_replication(founded("---"), 2, {3})
    assert all(3 not in each.nodes for each in of_data(fewer))


def test_a_large_plan_is_quick():
    document = founded("abcd" * 5, partitions=64)
    sets = {at: document.plan[at % 64] for at in range(1024)}
    document = document._replace(plan={**sets, CONTROL: document.plan[CONTROL]})
    for change in (
        lambda: joined(document, "a"),
        lambda: changes.remove(document, 7),
        lambda: changes.set_zone(document, 7, "e"),
        lambda: set_replication(document, 5),
    ):
        took = []
        for _ in range(3):
            began = time.thread_time()
            change()
            took.append(time.thread_time() - began)
        assert min(took) < 0.1


def test_the_largest_document_fits_a_row_and_an_entry():
    ids = range(NODE_ID_MAX - NODES_MAX, NODE_ID_MAX)
    record = NodeRecord(
        "draining", "\U0001f30d" * ZONE_LENGTH_MAX, "h" * 253 + ":65535", "f" * 64, "m" * 300
    )
    placement = Placement(tuple(ids[:REPLICATION_MAX]), REPLICATION_MAX)
    plan = dict.fromkeys(range(PARTITION_COUNT_MAX), placement) | {CONTROL: Placement((*ids,), 5)}
    document = founded("-")._replace(nodes=dict.fromkeys(ids, record), plan=plan)
    assert len(document.encode()) < min(DATA_BYTES_MAX, Limits().batch_bytes_max) / 2
