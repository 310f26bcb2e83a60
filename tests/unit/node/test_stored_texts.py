"""Level 19 stores the bytes that release 0.17.0 stores; level 20 stores the present wording."""

import pytest

from cluster.gate.refusals import queue_full
from cluster.levels import encode_level
from cluster.primitives import stored_texts
from cluster.state.commands import QUEUE_FULL
from flo.wire.messages.run_ids import format_id
from flo.wire.run_terms import RunControlAction
from tests.unit.node import small_cluster
from tests.unit.node.run_kit import Runs, call


@pytest.fixture
def runs(level, monkeypatch):
    monkeypatch.setattr(small_cluster, "encode_level", lambda *_: encode_level(level, ""))
    return Runs()


def by_level(old, new):
    return pytest.mark.parametrize(("level", "text"), [(19, old), (20, new)], ids=["19", "20"])


@by_level(
    b"worker 'w' did not renew its lease of 1000 ms: it has died, hangs or is cut off",
    b"worker 'w' lost its lease: its process exited, was killed, hangs or is unreachable;"
    b" check its log",
)
def test_a_lost_lease(runs, text):
    runs.define(lease_ms=1000)
    run = runs.start()
    runs.take()
    runs.advance(2)
    runs.advance(2)
    assert [note.detail for note in runs.get(run).notes if note.kind == b"lost"] == [text]


@by_level(b"the later run %b has taken its place", b"debounced: replaced by the later run %b")
def test_a_debounced_run(runs, text):
    runs.rule(debounce_ms=2000)
    early, late = runs.start(), runs.start()
    assert runs.get(early).error == text % format_id(late).encode()


@by_level(
    b"no caller waits for it any more", b"no parent run is waiting for this child run any more"
)
def test_the_child_of_a_cancelled_run(runs, text):
    runs.define()
    parent, child = runs.held(), runs.starting()
    runs.report(parent, steps=(call(child.run),), posts=(child,))
    runs.order(parent.run, RunControlAction.CANCEL)
    runs.advance(1)
    assert runs.get(child.run).error == text


REFUSALS_AT_19 = {
    "NOTIFYING_CALLERS": b"its callers are being told, try again in a moment",
    "OUTBOX_FULL": b"too many posts of this partition wait for another one: see"
    b" `flo cluster status`, and try again later",
    "TOO_MANY_NAMESPACES": b"7 namespaces have settings of their own already: no more can",
    "NO_STREAM_PARTITION": b"partition 3 of a stream with 2: they count from 0",
    "STREAM_NAME_TAKEN": b"ERR a client of Flo has made a stream of the new name: delete it there",
}


@pytest.mark.parametrize("name", REFUSALS_AT_19)
def test_refusals_change_only_at_level_20(name):
    text, values = getattr(stored_texts, name), {"most": 7, "partition": 3, "count": 2}
    assert text.at(19, **values) == REFUSALS_AT_19[name] != text.at(20, **values)


@pytest.mark.parametrize(("used", "words"), [(1, "holds 1 message,"), (2, "holds 2 messages,")])
def test_a_full_queue_stores_numbers_that_are_worded_later(used, words):
    assert words in queue_full((QUEUE_FULL, b"shop\x00mail", b"messages", used, used, 1))
