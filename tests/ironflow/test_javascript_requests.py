"""What the pages and examples of the JavaScript SDK send."""

import asyncio
from types import SimpleNamespace

import pytest

from cluster.engine.ironflow.admin.keys import _order_of
from cluster.engine.ironflow.calls import ApiError
from cluster.engine.ironflow.runs import definitions
from cluster.engine.ironflow.runs.inputs import comparison_in
from flo import FloClient
from flo.functions._sourcing.selection import TopicSelector
from flo.functions._store.cron import Cron
from flo.functions._store.schedules import StoredSchedule, changed, slots_of
from tests.ironflow.kit import Poller, call

DAY_MS = 86_400_000


def schedule_of(*rules):
    triggers = [{"cron": rule} for rule in rules]
    return definitions.schedule_of(definitions.checked({"id": "f", "triggers": triggers}))


@pytest.mark.parametrize(("text", "days"), [("7y", 2557), ("2w", 14), ("48h", 2), ("forever", 0)])
def test_a_retention_has_any_number_and_unit(http, text, days):
    call(http, "RegisterFunction", id="f", recordingRetention=text)
    assert http.get("/api/v1/audit?function_id=f").json()["retention_days"] == days


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        *[({"recordingRetention": it}, "such as 12h") for it in ("6m", "0d", "999y", "7")],
        *[({"triggers": [{"cron": f"{it} * * * * *"}]}, "bad second") for it in ("60", "*/0", "a")],
        ({"triggers": [{"cron": "5 61 * * * *"}]}, "bad minute"),
    ],
)
def test_a_wrong_retention_or_second_is_refused(http, fields, words):
    assert words in call(http, "RegisterFunction", 400, id="f", **fields)["message"]


def test_a_rule_with_seconds_has_a_slot_at_each_of_them():
    slots = slots_of(schedule_of("10-50/20 */2 * * * *", "3 * * * *"))
    seconds = [at for at in range(900) if at % 120 in (10, 30, 50) or at == 180]
    for now in range(10_000, 700_000, 2500):
        assert slots.after(now) == min(1000 * at for at in seconds if 1000 * at > now)
        assert slots.latest(now) == max(1000 * at for at in seconds if 1000 * at <= now)


def test_seconds_are_stored_apart_from_the_rule_that_older_engines_read():
    schedule = schedule_of("TZ=Asia/Tokyo 30 0 9 * * SAT-SUN")
    assert (schedule.cron, schedule.rules) == ("0 9 * * SAT,SUN", "30 0 9 * * SAT,SUN")
    assert Cron(schedule.cron, schedule.timezone).after(0) + 30_000 == slots_of(schedule).after(0)
    stored = StoredSchedule(schedule, 1)
    assert StoredSchedule.decode(stored.encode()) == stored
    assert changed(stored, schedule._replace(seconds="5"), DAY_MS).since_ms == DAY_MS
    assert b"seconds" not in StoredSchedule(schedule_of("0 0 9 * * *"), 1).encode()


async def test_a_rule_with_seconds_starts_runs_within_a_minute(http, endpoint, env):
    call(http, "RegisterFunction", id="f", triggers=[{"cron": "* * * * * *"}])
    try:
        async with asyncio.timeout(50), FloClient(endpoint, namespace=env) as flo:
            while call(http, "ListRuns")["totalCount"] < 2:  # noqa: ASYNC110
                await asyncio.sleep(0.05)
            assert [each.cron for each in await flo.schedules.list()] == ["* * * * * *"]
    finally:
        call(http, "DeleteFunction", id="f")


@pytest.mark.parametrize(
    ("literal", "value"),
    [
        (r'"a\"\\ == b"', 'a"\\ == b'),
        (r"'it\'s \"a\" " + '"b"\'', 'it\'s "a" "b"'),
        ('""', ""),
        ("'7'", "7"),
        ("7", 7),
        ("false", False),
    ],
)
def test_a_match_may_compare_a_path_with_a_value(literal, value):
    assert comparison_in(f"data.id == {literal}") == ("data.id", value)


@pytest.mark.parametrize("rest", ["b", "null", "NaN", "[1]", "'a' && b == 'c'", '"a" || b == "c"'])
def test_another_comparison_is_refused(rest):
    with pytest.raises(ApiError, match="compare one path"):
        comparison_in(f"data.id == {rest}")


def test_an_approval_ends_only_the_wait_of_its_run(http):
    call(http, "RegisterFunction", id="f", triggers=[{"event": "go"}])
    (run,), worker = call(http, "Trigger", event="go")["runIds"], Poller(http, "f")
    wanted = {"event": "yes", "match": f'data.runId == "{run}"'}
    wait = {"step_id": f"{run}:w:0", "type": "wait_for_event", "event_filter": wanted}
    worker.put(worker.job(), status="yielded", **{"yield": wait}).raise_for_status()
    assert "error" not in call(http, "GetRun", id=run)
    for approved in ("other", run):
        call(http, "Trigger", event="yes", data={"runId": approved})
    (step,) = worker.job()["completed_steps"]
    assert step["output"]["data"] == {"runId": run}


@pytest.mark.parametrize(
    ("text", "kept", "skipped"),
    [
        ("status:failed", {"status": "failed"}, {"status": "failed twice"}),
        ("data.a.b:7", {"a": {"b": 7}}, {"a": 7}),
        ("paid:true", {"paid": True}, {"paid": 1}),
        ('id:"a:b"', {"id": "a:b"}, ["id"]),
    ],
)
def test_a_filter_may_name_a_field_and_its_value(text, kept, skipped):
    selection = TopicSelector("events:>", text)
    assert [selection.holds(SimpleNamespace(data=it)) for it in (kept, skipped)] == [True, False]


def test_a_new_key_takes_its_environment_in_camel_case():
    assert _order_of({"name": "ci", "envId": "env_shop"}).namespace == "shop"
