"""Inputs of runs, and the texts about them."""

import json
import random
import unicodedata
from dataclasses import replace
from pathlib import Path

import click
import pytest

from flo._util.display import escaped, now_ms, span
from flo.action_types import WorkerInfo, WorkerStatus, WorkerType
from flo.cli.runs.run_inputs import input_of
from flo.cli.runs.run_print import print_run
from flo.functions._history.reasons import reasons, why_not_taken
from flo.functions.run_types import RunDetails, RunInfo, RunStep

READY = RunInfo("r1", "pay", "ready", False, 1, 10, 0, 0, None, 1, None, None, None, 0, 0, 0)
RUN = RunDetails(READY, b"", None, "", None, ("gpu=true",), None, (), ())


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be", "utf-32-le"])
@pytest.mark.parametrize("bom", ["", "\ufeff"])
def test_json_as_editors_save_it(tmp_path: Path, encoding: str, bom: str) -> None:
    text = '{\n"name": "Zoë", "price": 0.10000000000000000001}'
    file = tmp_path / "input.json"
    file.write_text(f"{bom}{text}\n", encoding, newline="\r\n")
    assert input_of(None, file, raw=False) == text.encode()
    assert input_of(None, file, raw=True) == file.read_bytes()


@pytest.mark.parametrize(
    ("value", "cause"),
    [
        ("Ada", "double quotes"),
        ('"Zo\udceb"', "not valid UTF-8 at byte 3"),
        ("\r\n", "is empty"),
        ("1\n2", "line 2"),
        ("NaN", "JSON does not allow NaN"),
        pytest.param("[" * 200_000, "nested too deeply", id="deep"),
    ],
)
def test_a_refused_input_has_its_cause(value: str, cause: str) -> None:
    with pytest.raises(click.UsageError, match=f"{cause}.*--raw"):
        input_of(value, None, raw=False)


def test_any_bytes_are_json_or_refused() -> None:
    chance = random.Random(1)
    for _ in range(3000):
        data = bytes(chance.choices(b'1"[]\0\r\n\xff\xfe\xd8', k=chance.randrange(7)))
        try:
            taken = input_of(data.decode(errors="surrogateescape"), None, raw=False)
        except click.UsageError:
            continue
        assert json.loads(taken.decode()) == json.loads(data)


def test_no_control_character_stays() -> None:
    shown = escaped("".join(map(chr, range(0x10000))))
    assert not {"Cc", "Cs", "Zl", "Zp"} & set(map(unicodedata.category, shown))
    assert escaped("é\x1b\u202e\n".encode() + b"\xff", keep="\n") == "é\\x1b\\u202e\n\\xff"


def test_spans() -> None:
    spans = map(span, (-1, 999, 1550, 59_999, 61_000, 3_601_000, 90_000_000))
    assert " ".join(spans) == "0ms 999ms 1.5s 59s 1m1s 1h 1d1h"


def test_why_no_worker_takes_a_run() -> None:
    fit = WorkerInfo("w", WorkerType.ACTION, WorkerStatus.IDLE, 0, 2, 0, 0, 1, now_ms())
    fit = replace(fit, task_types=("pay",), metadata='{"gpu": true}')
    unfit = {
        "No worker serves 'pay'": replace(fit, task_types=("ship",)),
        "has the labels gpu=true": replace(fit, metadata='{"gpu": "true"}'),
        "draining": replace(fit, status=WorkerStatus.DRAINING),
        "busy": replace(fit, current_load=2),
        "check that the workers are running": replace(fit, last_heartbeat_ms=now_ms() - 60_000),
    }
    for reason, worker in unfit.items():
        assert reason in why_not_taken(RUN, [worker])
        assert "is queued" in why_not_taken(RUN, [worker, fit])
    newer = replace(RUN, status=replace(READY, version=3))
    assert "version 3 or newer" in why_not_taken(newer, [fit])


@pytest.mark.parametrize(
    ("kind", "reason"),
    [
        ("sleep", "wakes in 1d"),
        ("try", "next attempt is due in 1d"),
        ("call", "flo run show r2"),
        ("receive", "flo run send r1 'go on' VALUE"),
    ],
)
def test_what_a_run_waits_for(kind: str, reason: str) -> None:
    step = RunStep(0, "0", "go on", kind, "open", b"", "r2", "", 1, now_ms() + 100_000_000)
    found = reasons(replace(RUN, status=replace(READY, state="waiting"), steps=(step,) * 9))
    assert reason in found[0]
    assert found[5:] == ["The run has 9 open waits in all."]


@pytest.mark.parametrize(
    ("stored", "row"),
    [
        (("s.1", "pay", "try", "elapsed", b"E"), "try pay failed +0ms backoff 2s E"),
        (("s.1", "pay", "try", "cut", b"E"), "try pay failed +0ms backoff 2s E"),
        (("s.1", "pay", "try", "dropped", b"E"), "try pay dropped +0ms backoff 2s E"),
        (("r", "go", "receive", "elapsed", b""), "receive go timed_out +0ms 2s"),
        (
            ("@compensate/v", "compensate x", "value", "done", b""),
            "compensation x registered +0ms -",
        ),
        (("@undo/v", "x", "step", "done", b""), "compensation x done +0ms 2s"),
        (("@rollback", "rollback", "value", "done", b"E"), "value rollback began +0ms - E"),
        (("@rolled-back", "rolled back", "value", "done", b""), "value rollback ended +0ms -"),
        (("@rolled-back", "", "value", "done", b"x"), "value rollback unfinished +0ms - x"),
        (("@unfinished", "", "value", "dropped", b"x"), "value rollback dropped +0ms - x"),
        (("@cut/s", "pay", "value", "done", b"1"), "step pay done_late +0ms - 1"),
        (("@undo/@repeat/s", "repeat x", "step", "done", b"1"), "step repeat x done +0ms 2s 1"),
        (("@undo/@left/s", "pay", "step", "failed", b"E"), "step pay not_undone +0ms 2s E"),
        (
            ("@mismatch/differs/3", "accept step 3", "value", "done", b"false"),
            "mismatch step 3 found +0ms - false",
        ),
    ],
)
def test_a_step_is_shown_as_what_has_happened(capsys, stored: tuple, row: str) -> None:
    print_run(replace(RUN, steps=(RunStep(0, *stored, None, "", 1, 2001),)), [])
    assert " ".join(capsys.readouterr().out.splitlines()[-1].split()) == f"0 {row}"
