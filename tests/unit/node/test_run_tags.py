"""Level 20: runs are indexed by their tags."""

from functools import partial
from random import Random

import pytest

from cluster import levels
from cluster.primitives.runs import listing
from cluster.primitives.usage.weights import ITEM_BYTES, weigh_run
from cluster.state.store import Table
from flo.wire.messages import run as wire
from flo.wire.messages.run_tags import TAGS_HEADER, RunSearch, tags_in
from flo.wire.run_terms import NextRunAction, RunControlAction, RunState
from flo.wire.status import Reason
from tests.support.builds import interpreted_only
from tests.unit.node import small_cluster
from tests.unit.node.run_kit import NS, Runs, sleep


def tagged(*tags):
    return {"headers": ((TAGS_HEADER, b"\n".join(tags)),)}


def search(*tags, states=0xFF, cursor=0, limit=100, namespace=NS):
    return RunSearch(*wire.RunList(namespace, 1, b"f", states, cursor, limit, detailed=True), tags)


def find(runs, *tags, **fields):
    found, cursor = [], 0
    while True:
        page, cursor, _ = runs.ask(search(*tags, cursor=cursor, **fields))
        found += [each.run for each in page]
        assert len(set(found)) == len(found)
        if not cursor:
            return found


def index_rows(runs):
    return runs.partition(1).read_applied(lambda txn: len(list(txn.scan(Table.LISTED, b"\xff"))))


@pytest.fixture
def runs():
    made = Runs()
    made.define(keep_ms=60_000)
    yield made
    made.audit()


def test_tags_do_not_route_and_go_with_their_run(runs):
    run = runs.start(**tagged(b"b", b"a"))
    runs.report(runs.take()[0], NextRunAction.CONTINUE, output=b"next")
    runs.report(runs.take()[0], NextRunAction.FAIL)
    runs.order(run, RunControlAction.RETRY)
    runs.report(runs.take()[0], NextRunAction.COMPLETE)
    [found] = runs.ask(search(b"a")).runs
    assert (found.run, found.tags, runs.get(run).summary.tags) == (run, *[(b"a", b"b")] * 2)
    assert index_rows(runs) == 2
    runs.advance(61)
    assert (find(runs, b"a"), index_rows(runs)) == ([], 0)


def test_a_run_without_tags_has_no_more_rows_or_fields(runs):
    runs.start(headers=((b"traceparent", b"00"),))
    [run] = runs.audit()
    assert (len(run.stored), index_rows(runs)) == (36, 0)


def test_each_tag_counts_as_usage(runs):
    runs.start(**tagged(b"a", b"b"))
    runs.start(**tagged(b"a.b"))
    two, one = (runs.partition(1).read_applied(partial(weigh_run, run=run)) for run in runs.audit())
    assert two - one == ITEM_BYTES


def test_another_namespace_finds_nothing(runs):
    runs.start(**tagged(b"a"))
    runs.ask(wire.FunctionDefine(b"other", 1, b"f"))
    runs.ask(runs.starting()._replace(namespace=b"other"))
    assert find(runs, b"a", namespace=b"other") == []


def test_any_header_gives_at_most_sixteen_tags():
    lines = [b"", b"x" * 129, *[b"%02d" % at for at in range(30)]]
    assert tags_in(tagged(*lines)["headers"]) == tuple(lines[2:16])


def test_below_the_level_a_start_keeps_its_tags_and_a_search_is_refused(monkeypatch):
    earlier = levels.encode_level(levels.TAGS - 1, "")
    monkeypatch.setattr(small_cluster, "encode_level", lambda *_: earlier)
    runs = Runs()
    runs.define()
    assert runs.get(runs.start(**tagged(b"a"))).summary.tags == (b"a",)
    assert (index_rows(runs), runs.ask(search(b"a")).reason) == (0, Reason.UNKNOWN_OP)


def _act(runs, rng, tags_of):
    choice = rng.randrange(6)
    if choice < 2 or not tags_of:
        tags = rng.sample([b"a", b"b", b"c"], rng.randrange(4))
        data = b'{"k": %d}' % rng.randrange(3)
        tags_of[runs.start(data=data, delay_ms=rng.choice([0, 1500]), **tagged(*tags))] = set(tags)
    elif choice < 4:
        for task in runs.take():
            what = rng.choice(list(NextRunAction))
            runs.report(task, what, steps=(sleep(1000),) * (what == NextRunAction.WAIT))
    elif choice == 4:
        names = ["CANCEL", "PAUSE", "RESUME", "RETRY", "DELETE"]
        runs.order(rng.choice(list(tags_of)), RunControlAction[rng.choice(names)])
    else:
        runs.advance(1)


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.extended(after=2)
def test_a_search_finds_what_a_scan_finds(runs, seed):
    rng, tags_of = Random(seed), {}
    if seed % 2:
        runs.rule(key=b"k", concurrency=2)
    matches = 0
    for _ in range(100):
        _act(runs, rng, tags_of)
        wanted = rng.sample([b"a", b"b", b"c"], rng.choice([1, 1, 2, 3]))
        states = rng.choice([0xFF, rng.randrange(1, 256)])
        listed = runs.ask(wire.RunList(NS, 1, b"f", states)).runs
        expected = [each.run for each in listed if tags_of[each.run].issuperset(wanted)]
        assert find(runs, *wanted, states=states, limit=rng.choice([1, 3, 100])) == expected
        matches += len(expected)
    assert matches > 50


def _start_many(runs, count, tags_at):
    for first in range(0, count, 100):
        starts = [runs.starting(**tagged(*tags_at(at))) for at in range(first, first + 100)]
        runs.ask(wire.KvCommitWithOutbox(NS, 1, posts=tuple(starts)))


@interpreted_only("it patches the server")
def test_a_search_reads_no_more_among_many_runs(runs, monkeypatch):
    oldest = runs.start(**tagged(b"all", b"rare"))
    runs.report(runs.take()[0], NextRunAction.FAIL)
    reads, seek, read_run = [], listing._TagList.seek, listing.read_run
    monkeypatch.setattr(listing._TagList, "seek", lambda *args: reads.append(1) or seek(*args))
    monkeypatch.setattr(listing, "read_run", lambda *args: reads.append(1) or read_run(*args))
    failed = search(b"all", states=1 << RunState.FAILED)
    of_oldest = [search(b"rare"), search(b"all", b"rare"), search(b"rare", b"all"), failed]

    def cost(body):
        reads.clear()
        page = runs.ask(body)
        if body in of_oldest:
            assert ([each.run for each in page.runs], page.cursor) == ([oldest], 0)
        return len(reads)

    costs = []
    for count in (100, 900):
        _start_many(runs, count, lambda _: [b"all"])
        costs.append([cost(each) for each in (*of_oldest, search(b"all", limit=10))])
    assert costs[0] == costs[1]
    assert max(costs[1]) < 40


@interpreted_only("it patches the server")
def test_a_page_of_two_tags_that_never_meet_is_bounded(runs, monkeypatch):
    monkeypatch.setattr(listing, "_LOOKED_AT_MAX", 10)
    both = runs.start(**tagged(b"0", b"1"))
    _start_many(runs, 100, lambda at: [b"%d" % (at % 2)])
    page = runs.ask(search(b"0", b"1"))
    assert page.cursor
    assert (page.runs, find(runs, b"0", b"1")) == ((), [both])
