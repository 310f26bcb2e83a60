"""A follower evaluates filters without an await, so one round takes only a limited number."""

from cluster.engine.followers_events import _FILTERS_MAX, EventTriggerConsumer, _EventRecord
from flo.functions._store.event_records import Event, TriggeredRun


def test_a_round_ends_when_it_has_its_filters():
    start = TriggeredRun("f", bytes(16), when=("data.a",) * (_FILTERS_MAX // 2))
    follower = EventTriggerConsumer(None, 0)
    follower._pending = [_EventRecord(b"", Event("e", "go", 0, b"{}", starts=(start,)))] * 5
    assert len(follower._batch()) == 2
