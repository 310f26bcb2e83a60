"""Cron lines as people write them become rules that cronsim and Flowli read with that meaning."""

import calendar
from contextlib import suppress
from datetime import UTC, datetime
from random import Random

import pytest
from cronsim import CronSim, CronSimError

from cluster.engine.ironflow.runs import definitions
from cluster.engine.workflows import definition
from flo import ValidationError
from flo._validation.cron_lines import plain_rules
from flo.cli.runs.workflow import _read
from flo.functions._store.schedules import schedule_of
from flo.jobs import FlowliSchedulingError
from flo.jobs._cron import _parse, flowli_rule

NOW = datetime(2027, 1, 1, tzinfo=UTC)
CYCLES = (range(60), range(24), range(1, 32), range(1, 13), range(7))
WORKFLOW = """
kind: Workflow
name: w
version: "1"
schedule: {%s}
start: {run: "@actions/a"}
"""


def spelled(random, at, number):
    if at < 3 or random.random() < 0.4:
        return str(number)
    name = calendar.month_name[number] if at == 3 else calendar.day_name[number - 1]
    return random.choice([str, str.upper, str.lower])(name[: random.choice([3, 4, 9])])


def some_field(random, at):
    """A text and its values, found by walking around the field's cycle."""
    cycle, texts, values = CYCLES[at], [], set()
    if random.random() < 0.3:
        return random.choice("*?" if at in (2, 4) else "*"), set(cycle)
    for _ in range(random.randint(1, 2)):
        start, count = random.randrange(min(len(cycle), 28)), random.randint(1, len(cycle))
        walk = [*cycle, *cycle][start : start + count]
        step = 1 if at == 2 else random.choice([1, 1, 3, 7, 90])
        ends = [spelled(random, at, each) for each in (walk[0], walk[-1])]
        texts.append(random.choice("-\N{EN DASH}").join(ends) + f"/{step}" * (step > 1))
        values.update(walk[::step])
    return random.choice([",", ", "]).join(texts), values


def test_the_stored_rule_has_the_values_that_were_meant():
    for seed in range(500):
        random = Random(seed)
        texts, meant = zip(*[some_field(random, at) for at in range(5)], strict=True)
        line = random.choice([" ", "\t"]).join(texts) + random.choice(["", "\r\n", " # a; b"])
        zone = random.choice(["", "TZ=Asia/Tokyo ", 'CRON_TZ="Asia/Tokyo"\n'])
        rule, timezone = plain_rules(zone + line)
        read = CronSim(rule, NOW)
        weekdays = {each % 7 for each in read.weekdays}
        assert (read.minutes, read.hours, read.days, read.months, weekdays) == meant, seed
        assert read.day_and == (texts[2] in "*?" or texts[4] in "*?"), seed
        assert timezone == ("Asia/Tokyo" if zone else "UTC"), seed
        assert plain_rules(rule) == (rule, "UTC"), seed
        assert tuple(_parse(flowli_rule(line))) == meant, seed


def test_any_text_is_taken_or_refused_and_a_plain_rule_stays_as_it_is():
    pieces = [*"0157*/-,#L?; ²", "SUN", "fri", "Dec", "90", "TZ=", "@daily", "9" * 5000]
    for seed in range(3000):
        random, fields = Random(seed), ["*"] * 5
        fields[seed % 5] = "".join(random.choices(pieces, k=random.randint(1, 4)))
        line = "  ".join(fields)
        with suppress(ValidationError):
            schedule_of(line)
        with suppress(FlowliSchedulingError):
            flowli_rule(line)
        with suppress(CronSimError, ValueError):
            CronSim(line, NOW)
            assert plain_rules(line) == (line, "UTC"), seed
        with suppress(FlowliSchedulingError):
            _parse(line)
            assert flowli_rule(line) == line, seed


def of_function(line):
    schedule = schedule_of(line)
    return schedule.cron, schedule.timezone


def of_workflow(line):
    parsed = definition.parse((WORKFLOW % f'cron: "{line}"').encode())
    assert not parsed.mistakes
    return parsed.program["schedule"]["cron"], parsed.program["schedule"]["timezone"]


def of_ironflow(*lines):
    stored = definitions.checked({"id": "f", "triggers": [{"cron": each} for each in lines]})
    schedule = definitions.schedule_of(stored)
    return schedule.cron, schedule.timezone


@pytest.mark.parametrize("read", [of_function, of_workflow, of_ironflow])
def test_each_api_stores_a_plain_rule_and_warns_once_of_a_long_step(read, caplog):
    assert read("TZ=Asia/Tokyo 0 9 * * SAT-SUN") == ("0 9 * * SAT,SUN", "Asia/Tokyo")
    assert read("CRON_TZ=UTC @daily") == ("@daily", "UTC")
    assert read("0 22-2 * * 7-1") == ("0 22-23,0-2 * * SUN,MON", "UTC")
    assert read("*/60 */24 * * */7") == ("*/60 */24 * * */7", "UTC")
    assert not caplog.messages
    assert read("*/90 * * * *") == ("*/90 * * * *", "UTC")
    (warning,) = caplog.messages
    assert "matches only minute 0" in warning
    assert "interval" in warning


def test_the_commands_that_send_a_workflow_warn_too(tmp_path, caplog):
    (tmp_path / "w.yaml").write_text(WORKFLOW % 'cron: "0 */36 * * *"')
    _read(str(tmp_path / "w.yaml"))
    assert "matches only hour 0" in caplog.text


def test_two_zones_are_refused():
    line = "TZ=Asia/Tokyo @daily"
    assert schedule_of(f"{line}; @weekly", "Asia/Tokyo").cron == "@daily; @weekly"
    for arguments in ([line, "UTC"], [f"@weekly; {line}"]):
        with pytest.raises(ValidationError, match="one timezone"):
            schedule_of(*arguments)
    (mistake,) = definition.check((WORKFLOW % f'cron: "{line}", timezone: UTC').encode())
    assert "one timezone" in mistake.message
    with pytest.raises(Exception, match="one timezone"):
        of_ironflow(line, "@weekly")


def test_jobs_store_numbers_and_know_only_utc(caplog):
    assert flowli_rule("TZ=UTC @daily") == "0 0 * * *"
    assert flowli_rule("*/90 8-12/2 * * SAT-7") == "*/90 8,10,12 * * 0,6"
    assert "matches only minute 0" in caplog.text
    with pytest.raises(FlowliSchedulingError, match="timezone="):
        flowli_rule("TZ=Asia/Tokyo @daily")
