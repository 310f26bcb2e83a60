"""`python -m bench backup` measures what it says."""

import json

import pytest
from click.testing import CliRunner

from bench.__main__ import main
from bench.backup.commands import TimeSpan
from bench.backup.sizes import growth
from bench.backup.waits import LatencyStats, spread
from bench.load.paced import RequestOutcomes


def stalled(begun: float, ended: float) -> LatencyStats:
    """Ten seconds of 1,000 puts that take 2 ms each, unless they are due in this period."""
    record = RequestOutcomes()
    for due in ((number + 0.5) / 1000 for number in range(10_000)):
        record.due.append(due)
        record.waited.append(ended - due if begun <= due < ended else 0.002)
    record.failed.extend([3.0, 9.5])
    return LatencyStats(record, 1000)


def test_a_stall_that_is_caught_up_shows_in_the_worst_second_and_the_waits():
    waits = stalled(4.2, 4.61)
    row = waits.during([TimeSpan(1, 9)])
    assert (row["puts_s"], row["share_percent"], row["errors"]) == (1000, 100, 1)
    assert row["worst_second_percent"] == pytest.approx(60, abs=1)
    assert row["max_ms"] == pytest.approx(410, abs=1)
    assert waits.during([TimeSpan(1, 4), TimeSpan(5, 9)])["max_ms"] == 2


def test_the_wait_at_a_cut_is_that_of_puts_under_way_however_long_ago_they_were_due():
    waits = stalled(4.0, 5.0)
    assert waits.around([5.1])["max_ms"] == pytest.approx(1000, abs=1)
    assert waits.around([3.9, 5.2]) == {"windows": 2, "median_ms": 2, "max_ms": 2}
    assert spread([TimeSpan(0, 4), TimeSpan(10, 14)], 4) == [1, 3, 11, 13]


def test_start_up_does_not_hide_a_growth_that_is_more_than_linear():
    row = growth(1.0, 1.5, 11.0)
    assert (row["ratio"], row["net_ratio"]) == (7.3, 20)
    assert growth(1.0, 0.99, 1.2)["net_ratio"] is None


def test_a_short_run_has_every_table_and_leaves_nothing(tmp_path):
    path = tmp_path / "rows.json"
    options = "--keys 1000 --rate 200 --repetitions 1 --window 0.1 --cuts 1 --no-repartition"
    place = ["--dir", str(tmp_path), "--json", str(path)]
    ended = CliRunner().invoke(main, ["backup", *options.split(), *place], catch_exceptions=False)
    assert ended.exit_code == 0, ended.output
    assert list(tmp_path.iterdir()) == [path]
    tables = {}
    for row in json.loads(path.read_text())["rows"]:
        tables.setdefault(row["table"], []).append(row)
    assert [row["keys"] for row in tables["without load"]] == [0] * 4 + [100] * 4 + [1000] * 4
    assert all(row["peak_mib"] >= row["anonymous_mib"] > 0 for row in tables["without load"])
    assert len(tables["ten times the keys"]) == 4
    turns = ["quiet", "create", "quiet", "first set", "follow", "quiet"]
    assert [row["name"] for row in tables["puts, in turn"]] == turns
    # Puts are found at the cuts only if the two clocks are related rightly.
    assert [row["windows"] for row in tables["longest wait"] if row["max_ms"]] == [1] * 4
