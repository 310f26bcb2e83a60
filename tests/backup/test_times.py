"""What --at means."""

import time
from contextlib import closing, contextmanager, suppress
from datetime import UTC, datetime
from tempfile import TemporaryDirectory, TemporaryFile

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from cluster.storage.lmdb_store import LmdbStore
from flo._backup.files import BackupFileWriter
from flo._backup.manifests import (
    PartitionManifest,
    RestorePoint,
    Snapshot,
    stamp_of,
    write_manifest,
)
from flo._util.display import moment
from flo.cli.backup.shared import parse_time
from tests.backup.client_kit import checked, flo

BERLIN = "CET-1CEST,M3.5.0,M10.5.0/3"
ZONES = ["UTC0", BERLIN, "EST5EDT,M3.2.0,M11.1.0", "<+0545>-5:45", "<-03>3", "ChST-10"]


@contextmanager
def _in_zone(zone):
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("TZ", zone)
            time.tzset()
            yield
    finally:
        time.tzset()


def _ms(utc):
    return round(datetime.fromisoformat(utc).replace(tzinfo=UTC).timestamp() * 1000)


def _parsed(text):
    """On the morning after the clocks were put forward."""
    return parse_time(text, datetime(2025, 3, 30, 8, tzinfo=UTC).astimezone())


@pytest.mark.parametrize(
    ("text", "utc"),
    [
        ("9:05", "2025-03-30 07:05"),
        ("14:05", "2025-03-30 12:05"),
        ("today 01:30", "2025-03-30 00:30"),
        (" Yesterday 14:05 ", "2025-03-29 13:05"),
        ("yesterday 14:05:07", "2025-03-29 13:05:07.999"),
        ("yesterday 14:05 UTC", "2025-03-29 14:05"),
        ("9:05:07", "2025-03-30 07:05:07.999"),
        ("24h ago", "2025-03-29 08:00"),
        ("1h30m ago", "2025-03-30 06:30"),
        ("2025-01-10", "2025-01-09 23:00"),
        ("2025-07-10 14:05", "2025-07-10 12:05"),
        ("2025-07-10 14:05+05:30", "2025-07-10 08:35"),
        ("2025-07-10 14:05 +0530", "2025-07-10 08:35"),
        ("2025-07-10T14:05:00Z", "2025-07-10 14:05:00.999"),
        ("2025-07-10T14:05:00.000Z", "2025-07-10 14:05"),
        ("20250710T140500.123Z", "2025-07-10 14:05:00.123"),
        ("2024-10-27 02:30", "2024-10-27 00:30"),
        ("2024-10-27 02:30 CEST", "2024-10-27 00:30"),
        ("2024-10-27 02:30 CET", "2024-10-27 01:30"),
    ],
)
def test_times_that_are_understood(text, utc):
    with _in_zone(BERLIN):
        assert _parsed(text) == _ms(utc)


@pytest.mark.parametrize(
    "text",
    [
        *("", "ago", "5 ago", "-1h ago", "99999d ago", "noon", "25:00", "14:5", "1766000000"),
        *("0001-01-01", "9999-12-31", "2025-02-30", "02:30", "2025-07-10 14:05 PST"),
        *("2025-07-10 14:05 CET", "2025-07-10 14:05+02:00 UTC", "2025-07-10 14:05 +99"),
    ],
)
def test_what_is_no_time_here(text):
    with _in_zone(BERLIN), pytest.raises(ValueError):  # noqa: PT011
        _parsed(text)


@given(st.sampled_from(ZONES), st.integers(10**12, 4 * 10**12))
@example(BERLIN, _ms("2024-10-27 00:30:00.500"))
@example(BERLIN, _ms("2024-10-27 01:30:00.500"))
def test_a_time_as_it_is_shown_includes_its_cut_and_no_later_second(zone, at_ms):
    with _in_zone(zone):
        for text in (moment(at_ms), moment(at_ms).partition(" (")[0]):
            assert _parsed(text) == at_ms // 1000 * 1000 + 999


@given(st.lists(st.sampled_from([*"0129:-+.TZ (", "2025-03-30", "14:05", "ago", "CET", "h", "٣"])))
def test_any_text_is_a_time_that_can_be_shown_or_is_refused(pieces):
    with suppress(ValueError):
        at_ms = _parsed("".join(pieces))
        assert at_ms > 0


def _empty_state():
    with TemporaryDirectory() as folder, TemporaryFile() as file:
        with closing(LmdbStore(folder, boot_id=None)) as store:
            store.copy_to(file.fileno())
        file.seek(0)
        return file.read()


def _backup(directory, *times):
    state = _empty_state()
    for at_ms in map(_ms, times):
        (folder := directory / stamp_of(at_ms)).mkdir()
        with BackupFileWriter(folder / "new") as file:
            name = file.publish(stamp_of(at_ms), ".log").name
        with BackupFileWriter(folder / "new") as file:
            file.write(state)
            snapshot = Snapshot(file.publish("0", ".snapshot").name, 0, len(state))
        part = PartitionManifest(0, 0, 0, 0, 0, "", snapshot)
        write_manifest(folder, RestorePoint("id", 1, at_ms, "", name, (part,)))


def test_the_commands_take_the_cut_that_a_user_means_and_name_it(tmp_path):
    times = ["2024-06-01 12:04:50.400", "2024-06-01 12:05:00.400", "2024-06-01 12:05:10.400"]
    _backup(tmp_path, *times)
    with _in_zone(BERLIN):
        rows = flo("backup", "list", tmp_path).stdout.splitlines()[1:]
        for row, utc in zip(rows, times, strict=True):
            shown = " ".join(row.split()[1:4])
            assert checked(tmp_path, "--at", shown)["last_ms"] == _ms(utc)
        assert checked(tmp_path, "--at", "2024-06-01 14:05")["last_ms"] == _ms(times[0])
        for late in ("2024-09-01", "3000-01-01"):
            assert (
                "2024-06-01 14:05:10 CEST" in flo("backup", "check", tmp_path, "--at", late).stdout
            )
        early = flo("backup", "check", tmp_path, "--at", "2024-06-01 14:04")
        wrong = flo("backup", "check", tmp_path, "--at", "noon")
    assert (early.exit_code, wrong.exit_code) == (1, 2)
    assert "the earliest is from 2024-06-01 14:04:50 CEST" in early.stderr
    assert "'yesterday 14:05'" in wrong.stderr
