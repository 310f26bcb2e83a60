"""The report of a run: its JSON, its page, its picture and its summary."""

import json
import re
from xml.etree import ElementTree

import click
import pytest

from bench.chaos import report
from bench.chaos.report import stored, terminal
from bench.chaos.report.columns import columns_of
from bench.chaos.report.page import ROUNDS_MAX, page_of
from bench.chaos.report.picture import alone
from bench.chaos.result import (
    ChaosResult,
    CheckResult,
    CheckStatus,
    PerSecondCallStats,
    RoundResult,
)
from tests.chaos.made_up import DETAIL, failed, made_up
from tests.support.browser import chromium

SVG = "{http://www.w3.org/2000/svg}"
ODD = "<b id='x'>&amp;\"{0}[red]\x1b[2J\x00\udcff\uffff"
"""Keys and lines of logs may hold anything."""


def blank():
    return ChaosResult(
        1, command="flo chaos --seed 1", release="", machine="", cluster="", began=""
    )


def odd():
    result = ChaosResult(1, *[ODD] * 5, verdict=CheckStatus.FAILED, left_out={ODD: ODD})
    result.checks = [CheckResult(ODD, ODD, ODD, CheckStatus.FAILED, f"{ODD}\n{'x' * 300}")]
    result.rounds = [RoundResult([ODD], [ODD], [1], 1.0, 2.0, gap_s=1.0)]
    result.timeline = [PerSecondCallStats(at_s, {ODD: 1}, 0, 1.0, 1.0) for at_s in range(200)]
    return result


def texts(svg, tag):
    return [each.text for each in ElementTree.fromstring(svg).iter(SVG + tag)]


def rows(page, table):
    body = re.search(rf'<table class="{table}">.*?<tbody>(.*?)</tbody>', page, re.DOTALL)[1]
    return [re.findall(r"<t[dh][^>]*>([^<]*)", line) for line in body.splitlines()]


@pytest.mark.parametrize("result", [made_up(60, 12), failed(made_up(60, 12)), blank(), odd()])
def test_the_files_can_be_written_again_from_the_json(tmp_path, result):
    first, second = tmp_path / "new" / "first", tmp_path / "second"
    report.write(result, first)
    assert json.loads((first / "report.json").read_text())["format"] == 1
    assert report.read(first) == report.read(first / "report.json") == result
    assert report.read(first).verdict is result.verdict
    report.write(report.read(first), second)
    for name in ("report.json", "report.html", "timeline.svg"):
        assert (first / name).read_bytes() == (second / name).read_bytes()


def test_fields_of_a_later_release_are_skipped(tmp_path):
    document = report.document(made_up(10, 2))
    document["later"] = document["rounds"][0]["later"] = 1
    (tmp_path / "report.json").write_text(json.dumps(document))
    assert report.read(tmp_path) == made_up(10, 2)


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"format": 2}, "has format 2, and this release reads 1: upgrade Flo"),
        ({"format": None}, "format must be of type int"),
        ({"seed": "<b>"}, "report.seed must be of type int"),
        ({"seconds": float("nan")}, "report.seconds is out of range"),
        ({"verdict": "fine"}, "'fine' is not a valid CheckStatus"),
        ({"rounds": [{"names": []}]}, "report.rounds[0].groups is missing"),
        ({"timeline": {}}, "report.timeline must be of type list"),
    ],
)
def test_a_wrong_field_is_named(tmp_path, change, message):
    (tmp_path / "report.json").write_text(json.dumps(report.document(blank()) | change))
    with pytest.raises(ValueError, match=re.escape(message)):
        report.read(tmp_path)


@pytest.mark.parametrize("text", [b"", b"[]", b"<html>", b"\xff"])
def test_another_file_is_refused(tmp_path, text):
    (tmp_path / "other").write_bytes(text)
    with pytest.raises(ValueError, match=r"other is not a report .*: pass the report\.json"):
        report.read(tmp_path / "other")


def test_a_file_beyond_the_limit_is_refused(tmp_path, monkeypatch):
    monkeypatch.setattr(stored, "BYTES_MAX", 1 << 20)
    (tmp_path / "report.json").write_bytes(b" " * (2 << 20))
    with pytest.raises(ValueError, match="larger than 1 MiB"):
        report.read(tmp_path)


def test_text_stays_text():
    page, svg = page_of(odd()), alone(odd())
    for each in (page, svg):
        assert "<b " not in each
        assert not set(each) & set("\x1b\x00\udcff\uffff")
    shown = r"""<b id='x'>&amp;"{0}[red]\x1b[2J\x00\udcff\uffff"""
    assert f"0:01 {shown}; node 1; gap 1.0 s" in texts(svg, "title")


def test_a_long_explanation_keeps_both_ends():
    result = failed(made_up(10, 2))
    result.checks[1].detail = f"the first line\n{'x' * 1_000_000}\nthe last line"
    for text in (page_of(result), report.summary(result)):
        assert len(text) < 150_000
        assert re.search("(?s)the first line.*more characters are in report.json.*last line", text)


def test_a_short_run_has_the_name_of_each_fault_in_its_picture():
    result = made_up(60, 12)
    shown = set(texts(alone(result), "text"))
    assert {name for each in result.rounds for name in (*each.names, *each.groups)} <= shown
    assert {"All good", "with a majority", "without a majority", "keys", "p50", "p99"} <= shown


def test_a_mark_that_fills_its_lane_holds_its_name():
    result = made_up(60, 1)
    result.rounds[0].began_s, result.rounds[0].healed_s = 1.0, None
    assert "kill all" in texts(alone(result), "text")


def test_the_picture_of_an_hour_is_small_and_has_a_mark_for_each_fault():
    result = made_up(3600, 700)
    svg = alone(result)
    assert len(svg.encode()) < 150_000
    assert len(texts(svg, "title")) == sum(len(set(each.groups)) for each in result.rounds)


def test_a_column_keeps_its_worst_second():
    seconds = [PerSecondCallStats(at_s, {"keys": 100}, 0, 2.0, 5.0) for at_s in range(10)]
    seconds[3] = PerSecondCallStats(3, {}, 7, None, None)
    seconds[4] = PerSecondCallStats(4, {"keys": 100}, 1, 90.0, 1200.0)
    (column,) = columns_of(seconds, 10)
    assert (column.succeeded, column.least, column.failed) == ({"keys": 90}, 0, 7)
    assert (column.p50_ms, column.p99_ms) == (2.0, 1200.0)


def test_one_second_without_an_answer_is_visible_in_an_hour():
    result = blank()
    result.timeline = [PerSecondCallStats(at_s, {"keys": 100}, 0, 2.0, 5.0) for at_s in range(3600)]
    result.timeline[1800] = PerSecondCallStats(1800, {}, 0, None, None)
    outline = re.search(r'class="dips" d="([^"]*)"', alone(result))[1]
    dip, level, top = map(int, re.findall(r"V(\d+)", outline))
    assert dip > 40 + level
    assert level == top


def test_a_day_is_bounded_and_keeps_its_worst_round():
    result = failed(made_up(86_400, 17_000))
    result.rounds[9000].gap_s = 59.9
    page, svg = page_of(result), alone(result)
    assert len(page.encode()) < 800_000
    assert len(svg.encode()) < 150_000
    assert any(each.startswith("each mark covers") for each in texts(svg, "text"))
    assert any("never healed" in each for each in texts(svg, "title"))
    shown = rows(page, "rounds")
    assert len(shown) == ROUNDS_MAX
    assert "59.9 s" in [each[5] for each in shown]
    assert shown[-1][4] == "never healed"


def test_a_long_run_shows_the_minute_of_its_longest_gap_again():
    result = made_up(600, 100)
    result.rounds[49].gap_s = 2.0
    assert result.rounds[49].names == ["pause a node"]
    assert re.search("with a majority, 2.0 s, came with .pause a node. at 4:5", page_of(result))
    assert "The minute of" not in page_of(made_up(60, 12))


def test_gaps_are_summed_up_by_kind_and_apart_without_a_majority():
    result = blank()
    for has_majority, gap_s in [(True, 0.2), (True, 0.4), (True, 0.9), (False, 7.0)]:
        result.rounds.append(
            RoundResult(["cut"], ["cut"], [1], 1, 2, has_majority, gap_s, gap_s / 2)
        )
    result.rounds.append(RoundResult(["cut", "kill"], ["cut", "kill"], [1, 2], 3, gap_s=0.5))
    page = page_of(result)
    assert [each[:5] for each in rows(page, "kinds")] == [
        ["With a majority"],
        ["cut", "3", "0.4 s", "0.9 s", "0.5 s"],
        ["cut + kill", "1", "0.5 s", "0.5 s", "not seen"],
        ["Without a majority"],
        ["cut", "1", "7.0 s", "7.0 s", "3.5 s"],
    ]
    assert "<dt>Longest gap with a majority</dt><dd>0.9 s</dd>" in page


def test_the_checks_of_a_subject_stand_together():
    result = made_up(10, 2)
    result.checks.append(CheckResult("cluster", "Every fault has happened.", "2 faults"))
    subjects = [each[0] for each in rows(page_of(result), "checks")]
    assert subjects == ["cluster", "", "", "keys", "", "queues", ""]


def test_a_run_that_ended_at_once_has_a_report():
    result = blank()
    assert "No calls were counted." in texts(alone(result), "text")
    assert report.summary(result).endswith("\ninconclusive")
    result.rounds = [RoundResult(["kill all"], ["kill"], [1, 2, 3], 0.2)]
    result.timeline = [PerSecondCallStats(0, {}, 0, None, None)]
    assert "0:00 kill all; nodes 1, 2, 3; never healed" in texts(alone(result), "title")
    assert rows(page_of(result), "rounds")[0][4] == "never healed"


def test_the_summary_in_a_pipe_is_a_line_for_each_check_and_the_verdict():
    lines = report.summary(made_up(60, 12)).splitlines()
    assert lines[0] == "ok\tcluster\tThe replicas are equal, and no node has failed.\t4 partitions"
    assert lines[-1] == "all good"


@pytest.mark.parametrize("is_terminal", [False, True])
def test_the_summary_of_a_failure_explains_it(monkeypatch, is_terminal):
    monkeypatch.setattr(terminal, "is_terminal", lambda _: is_terminal)
    result = failed(made_up(60, 12))
    text = report.summary(result)
    assert ("\x1b[" in text) is is_terminal
    assert click.unstyle(text).endswith("\nfailed")
    assert "all good" not in text
    for part in (*DETAIL.splitlines(), result.command, "power: there is no C compiler"):
        assert part in text
    assert "\x1b[2J" not in report.summary(odd())
    assert "[red]" in report.summary(odd())


async def test_the_page_in_a_browser(tmp_path):
    views = [
        (made_up(60, 12), 1280, "light"),
        (made_up(600, 100), 768, "dark"),
        (failed(made_up(60, 12)), 360, "dark"),
        (odd(), 360, "light"),
    ]
    problems, requests, grounds = [], [], {}
    async with chromium() as browser:
        tab = await browser.new_page()
        tab.on("console", lambda message: problems.append(message.text))
        tab.on("pageerror", lambda error: problems.append(error))
        tab.on("request", lambda request: requests.append(request.url))
        for index, (result, width, theme) in enumerate(views):
            report.write(result, tmp_path / str(index))
            address = (tmp_path / str(index) / "report.html").as_uri()
            await tab.set_viewport_size({"width": width, "height": 700})
            await tab.emulate_media(color_scheme=theme)
            await tab.goto(address)
            assert requests.pop() == address
            assert await tab.locator("h1").inner_text() == result.verdict.capitalize()
            assert (await tab.locator("h1").bounding_box())["y"] < 120
            assert await tab.locator("pre.command").is_visible()
            picture = tab.locator("section:has(h2:text-is('Over time')) svg:visible")
            marks = await picture.locator(".mark path").evaluate_all(
                "all => all.filter(it => it.getBoundingClientRect().width > 0).length"
            )
            assert marks == sum(len(set(each.groups)) for each in result.rounds)
            assert not await tab.locator("table.rounds").is_visible()
            await tab.locator("summary").click()
            assert await tab.locator("table.rounds").is_visible()
            assert await tab.evaluate("document.documentElement.scrollWidth") <= width
            # A card hides what overflows it, so the page alone would not tell.
            assert await tab.locator(".card, header").evaluate_all(
                "all => all.every(it => it.scrollWidth <= it.clientWidth)"
            )
            grounds[theme] = await tab.evaluate("getComputedStyle(document.body).backgroundColor")
    assert grounds == {"light": "rgb(246, 247, 249)", "dark": "rgb(15, 19, 23)"}
    assert not problems
    assert not requests
