"""Cron rules, intervals, and what a schedule decides when clocks and rules change."""

from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from zoneinfo import ZoneInfo

import pytest
from cronsim import CronSim

from cluster.engine.schedules import STRETCH_MS, decide, due_inputs, serve
from cluster.engine.work import TaskContext
from flo import ValidationError
from flo.functions._store import cron as _slots
from flo.functions._store.cron import Cron
from flo.functions._store.schedules import (
    FunctionScheduleStore,
    Schedule,
    ScheduleState,
    StoredSchedule,
    changed,
    check_schedule,
    schedule_of,
)

MINUTE, HOUR, DAY = 60_000, 3_600_000, 86_400_000


def ms(text):
    return int(datetime.fromisoformat(text).timestamp() * 1000)


NOON = ms("2027-01-04T12:00Z")


def slots(rule, zone, start, count):
    """The next slots as local times. Each must also be found backwards."""
    cron, found = Cron(rule, zone), [ms(start)]
    for _ in range(count):
        found.append(cron.after(found[-1]))
        assert cron.latest(found[-1]) == found[-1]
        assert len(found) == 2 or cron.latest(found[-1] - 1) == found[-2]
    return [f"{datetime.fromtimestamp(at / 1000, ZoneInfo(zone)):%d %H:%M%z}" for at in found[1:]]


@pytest.mark.parametrize(
    ("rule", "days"),
    [
        ("0 0 * * 0", [10, 17]),
        ("0 0 * * 7", [10, 17]),
        ("0 0 * jan sun", [10, 17]),
        ("@weekly", [10, 17]),
        ("@DAILY", [5, 6]),
        ("0 0 13 * 5", [8, 13, 15]),
        ("0 0 */2 * 5", [15, 29]),
        ("0 0 L * *", [31, 28]),
        ("0 0 * * 5L", [29, 26]),
        ("0 0 * * 1#2", [11, 8]),
    ],
)
def test_the_days_of_a_rule(rule, days):
    found = slots(rule, "UTC", "2027-01-04T12:00Z", len(days))
    assert found == [f"{day:02} 00:00+0000" for day in days]


@pytest.mark.parametrize(
    ("rule", "zone", "start", "expected"),
    [
        ("30 2 * * *", "Europe/Berlin", "2027-03-27T12:00Z", "28 03:00+0200,29 02:30+0200"),
        ("0,30 2,3 * * *", "Europe/Berlin", "2027-03-27T12:00Z", "28 03:00+0200,28 03:30+0200"),
        ("30 2 * * *", "Europe/Berlin", "2027-10-30T12:00Z", "31 02:30+0200,01 02:30+0100"),
        ("30 2 * * *", "Europe/Berlin", "2027-10-31T01:10Z", "01 02:30+0100"),
        ("30 * * * *", "Europe/Berlin", "2027-03-28T00:00Z", "28 01:30+0100,28 03:30+0200"),
        ("30 * * * *", "Europe/Berlin", "2027-10-31T00:00Z", "31 02:30+0200,31 02:30+0100"),
        ("15 2 * * *", "Australia/Lord_Howe", "2027-10-02T00:00Z", "03 02:30+1100,04 02:15+1100"),
        ("45 1 * * *", "Australia/Lord_Howe", "2027-04-03T00:00Z", "04 01:45+1100,05 01:45+1030"),
        ("0 0 * * *", "America/Santiago", "2027-09-04T12:00Z", "05 01:00-0300,06 00:00-0300"),
    ],
)
def test_daylight_saving(rule, zone, start, expected):
    assert ",".join(slots(rule, zone, start, expected.count(",") + 1)) == expected


@pytest.mark.parametrize("rule", ["*/10 * * * *", "*/20 1,3 * * *", "0 */2 * * *"])
@pytest.mark.parametrize(
    ("zone", "shift"),
    [
        ("America/New_York", "2027-03-14T07:00Z"),
        ("America/New_York", "2027-11-07T06:00Z"),
        ("Australia/Lord_Howe", "2027-04-03T15:00Z"),
        ("Australia/Lord_Howe", "2027-10-02T15:30Z"),
    ],
)
def test_a_rule_with_a_star_fires_whenever_the_wall_clock_matches(rule, zone, shift):
    fields, cron = CronSim(rule, datetime.now(UTC)), Cron(rule, zone)
    moments = range(ms(shift) - 2 * DAY, ms(shift) + 2 * DAY, 5 * MINUTE)
    walls = {at: datetime.fromtimestamp(at / 1000, ZoneInfo(zone)) for at in moments}
    assert len({wall.utcoffset() for wall in walls.values()}) == 2
    due = [
        at for at, it in walls.items() if it.minute in fields.minutes and it.hour in fields.hours
    ]
    for now in range(ms(shift) - 3 * HOUR, ms(shift) + 3 * HOUR, 7 * MINUTE):
        assert cron.after(now) == min(at for at in due if at > now)
        assert cron.latest(now) == max(at for at in due if at <= now)


@pytest.mark.parametrize(
    ("every", "zone", "message"),
    [
        ("0 0 9 * * *", None, "no field for seconds"),
        ("0 9 * *", None, "expected five fields"),
        ("@reboot", None, "@hourly"),
        ("60 * * * *", None, "bad minute: expected 0 to 59"),
        ("*/0 * * * *", None, "bad minute"),
        ("0 0 * * 8", None, "bad day-of-week"),
        ("0 0 30 2 *", None, "a day that exists in one of the selected months"),
        ("0 0 */20 * 1#2", None, "never fires"),
        ("* 2 8-14 3 */7", "America/New_York", "never fires"),
        ("1," * 200 + "1 * * * *", None, "at most 255"),
        ("@daily", "Mars/Olympus", "IANA"),
        ("@daily", "Europe", "IANA"),
        ("@daily", "localtime", "IANA"),
        ("@daily", "../UTC", "IANA"),
        ("@daily", 2, "expected a name"),
        ("1h", "Europe/Berlin", "an interval has no timezone"),
        ("999ms", None, "1 to"),
        (float("inf"), None, "1 to"),
        ("often", None, "expected a duration"),
        (True, None, "expected a duration"),
    ],
)
def test_a_mistake_is_named(every, zone, message):
    with pytest.raises(ValidationError, match=message):
        schedule_of(every, zone)


@pytest.mark.parametrize(
    ("schedule", "message"),
    [
        (Schedule(), "either"),
        (Schedule("@daily", 1000), "either"),
        (Schedule(interval_ms=99), "100 to"),
        (Schedule("@daily", max_concurrent=-1), "max_concurrent"),
        (Schedule("@daily", input=bytes(300_000)), "at most 262144"),
    ],
)
def test_a_schedule_has_limits(schedule, message):
    with pytest.raises(ValidationError, match=message):
        check_schedule(schedule)


@pytest.mark.parametrize("every", [5400, "90m", "1h 20m 600s", timedelta(minutes=90)])
def test_a_duration_is_an_interval(every):
    assert schedule_of(every, "UTC") == Schedule(interval_ms=90 * MINUTE)


class Served:
    """A schedule with its run, whose values go through their stored forms."""

    def __init__(self, rule="* * * * *", since_ms=NOON, **fields):
        self.stored, self.memo = StoredSchedule(Schedule(rule, **fields), since_ms), ScheduleState()

    def at(self, *times):
        """The slots that tasks at these times start, as minutes after noon."""
        started = []
        for now_ms in times:
            stored, memo = (
                StoredSchedule.decode(self.stored.encode()),
                ScheduleState.decode(self.memo.encode()),
            )
            slot_ms, self.memo, self.wake_ms = decide(stored, memo, now_ms)
            assert now_ms < self.wake_ms <= now_ms + STRETCH_MS
            started += [] if slot_ms is None else [(slot_ms - NOON) / MINUTE]
        return started

    def minutes(self, *minutes):
        return self.at(*[NOON + each * MINUTE + 5 for each in minutes])

    def change(self, minute, rule, **fields):
        self.stored = changed(self.stored, Schedule(rule, **fields), NOON + minute * MINUTE + 1)


def test_a_slot_runs_once_and_not_early():
    served = Served()
    assert served.at(NOON, NOON + MINUTE - 1) == []
    assert served.wake_ms == NOON + MINUTE
    assert served.minutes(1, 1, 2, 2) == [1, 2]


def test_late_tasks_do_not_move_an_interval():
    served = Served("", interval_ms=30_000)
    assert served.at(NOON + 41_000, NOON + 89_000) == [0.5, 1]
    assert served.wake_ms == NOON + 90_000


def test_the_last_slot_of_a_year_is_found_without_walking_through_it(monkeypatch):
    walls = []
    moments_of = _slots.CronExpression._moments_of
    monkeypatch.setattr(
        _slots.CronExpression, "_moments_of", lambda *a: walls.append(a) or moments_of(*a)
    )
    assert Served(timezone="Europe/Berlin").minutes(1, 525_600, 525_600) == [1, 525_600]
    assert len(walls) < 20


def test_a_clock_that_goes_back_repeats_nothing():
    served = Served()
    assert served.minutes(*range(91), *range(30, 100)) == list(range(1, 100))


async def test_a_clock_that_is_set_right_during_a_task_does_not_silence_it(monkeypatch):
    async def read(_place):
        return StoredSchedule(Schedule("* * * * *"), NOON), 1

    async def ask(_body, _slot):
        return SimpleNamespace(summary=SimpleNamespace(taken_ms=NOON))

    monkeypatch.setattr(FunctionScheduleStore, "read", read)
    now_ms = iter([NOON + 60 * MINUTE, NOON]).__next__
    gateway = SimpleNamespace(namespace=b"default", home=lambda _: 0, ask=ask, now_ms=now_ms)
    run = FunctionScheduleStore(gateway, b"tick").run
    task = SimpleNamespace(
        function=b"@schedule/tick", run=run, task=1, memo=b"", input=b"null", failures=0, key=b""
    )
    assert (await serve(TaskContext(gateway, task, b"engine"))).amount == MINUTE


def test_a_clock_that_was_an_hour_ahead_loses_nothing():
    served = Served()
    started = served.minutes(1, 2, 62, 63, *range(4, 70))
    assert sorted(started) == [1, 2, *range(4, 70)]
    assert served.minutes(3) == [3]


def test_going_back_does_not_catch_up_with_an_outage():
    served = Served("0 12 * * *")
    assert served.minutes(1440, 4 * 1440 + 30, 4 * 1440 - 30, 4 * 1440) == [1440, 4 * 1440]


def test_an_engine_far_ahead_does_not_silence_the_others():
    served = Served()
    for minute in range(2, 200, 2):
        served.minutes(525_600 + minute - 1)
        assert served.minutes(minute) == [minute]
    assert len(served.memo.done) <= 32
    assert served.minutes(*range(2, 200, 2)) == []


def test_a_writer_far_ahead_does_not_silence_it():
    assert Served(since_ms=NOON + 365 * DAY).minutes(0, 1, 2) == [1, 2]


def test_a_new_rule_keeps_a_due_slot_and_has_none_in_the_past():
    served = Served("*/10 * * * *")
    assert served.minutes(10) == [10]
    served.change(15, "*/4 * * * *")
    assert served.minutes(15, 16) == [16]
    served.change(20, "*/7 * * * *")
    served.change(20, "*/11 * * * *")
    assert served.minutes(20, 21, 22) == [20, 22]
    served.change(33, "*/11 * * * *", input=b"1\n")
    assert served.minutes(33) == [33]
    assert StoredSchedule.decode(served.stored.encode()).schedule.input == b"1\n"


def test_slots_of_a_pause_are_skipped():
    served = Served("*/10 * * * *")
    served.change(5, "*/10 * * * *", paused=True)
    assert served.minutes(10) == []
    served.change(25, "*/10 * * * *")
    assert served.minutes(25, 30) == [30]


def test_an_operator_overrules_the_definition():
    running, paused = Schedule("@daily"), Schedule("@daily", paused=True)
    held = StoredSchedule(running, 1, held=True)
    assert changed(changed(held, paused, 2), running, 3).paused
    resumed = StoredSchedule(paused, 1).resume(2)
    assert changed(resumed, paused, 3) == resumed
    assert not resumed.paused
    assert changed(changed(resumed, running, 3), paused, 4).paused


def test_several_rules_have_the_slots_of_all_and_a_shared_one_once():
    found = slots("0 9,18 * * *; 0 18 * * *;@daily", "UTC", "2027-01-04T12:00Z", 4)
    assert found == ["04 18:00+0000", "05 00:00+0000", "05 09:00+0000", "05 18:00+0000"]
    assert schedule_of("@daily;@hourly").cron == "@daily;@hourly"
    check_schedule(Schedule(cron=";".join(["@daily"] * 8)))


@pytest.mark.parametrize(
    ("rules", "message"),
    [
        (";".join(["@daily"] * 9), "9 cron rules in one schedule: at most 8"),
        ("@daily;", "expected five fields"),
        ("@daily; 61 * * * *", "bad minute"),
        ("@daily; 0 0 */20 * 1#5", r"'0 0 \*/20 \* 1#5' never fires"),
    ],
)
def test_each_of_several_rules_is_checked(rules, message):
    with pytest.raises(ValidationError, match=message):
        check_schedule(Schedule(cron=rules))


def test_each_input_of_a_slot_gets_a_run_and_a_missed_one_follows():
    schedule = Schedule("* * * * *;0 * * * *;0 12 * * *", inputs=("1", "2", "2"))
    stored = StoredSchedule(schedule, 1)
    assert StoredSchedule.decode(stored.encode()).schedule == schedule
    later = NOON + MINUTE
    assert due_inputs(schedule, NOON, NOON - MINUTE) == [(NOON, b"1"), (NOON, b"2")]
    assert due_inputs(schedule, later, NOON) == [(later, b"1")]
    assert due_inputs(schedule, later, NOON - MINUTE) == [(later, b"1"), (NOON, b"2")]
