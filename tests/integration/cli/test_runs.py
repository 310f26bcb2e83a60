"""`flo worker`, `flo run` and `flo action`, with workers as processes."""

import json
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple, TypeAlias

import pytest

from flo.cli.common import output
from tests.integration.cli.conftest import Live
from tests.support.ports import free_base_port
from tests.support.waiting import until_sync

PATIENCE_S = 60
SHOP = r"""
import pathlib, time
import flo

app = flo.App("shop", edition=2)

@app.function
async def echo(value: bytes) -> bytes:
    return value

@app.function(attempts=1)
async def broken():
    raise ValueError("no \x1b[2J card")

@app.function
async def order(ctx: flo.Context):
    await ctx.step(sum, [1, 2])
    return await ctx.receive("approval")

@app.function
def slow():
    print("slow began")
    while not pathlib.Path("go").exists():
        time.sleep(0.01)
"""


class Program(NamedTuple):
    process: subprocess.Popen[bytes]
    log: Path

    def says(self, text: str) -> None:
        until_sync(lambda: text in self.log.read_text() or self.process.poll() is not None)
        assert text in self.log.read_text()

    def end(self) -> int:
        return self.process.wait(PATIENCE_S)


Spawn: TypeAlias = Callable[..., Program]


@pytest.fixture
def spawn(live: Live, tmp_path: Path) -> Iterator[Spawn]:
    (tmp_path / "shop.py").write_text(SHOP)

    def start(*arguments: str) -> Program:
        log = tmp_path / f"{time.monotonic_ns()}.log"
        # -P keeps the current directory off the path, as it is for the console script.
        command = [sys.executable, "-P", "-m", "flo", *live.options, *arguments]
        with log.open("wb") as file:
            process = subprocess.Popen(command, cwd=tmp_path, stdout=file, stderr=file)
        stack.enter_context(process)
        stack.callback(process.kill)
        return Program(process, log)

    with ExitStack() as stack:
        # A shell's background job ignores SIGINT, and its children would inherit that.
        before = signal.signal(signal.SIGINT, signal.default_int_handler)
        stack.callback(signal.signal, signal.SIGINT, before)
        yield start


@pytest.fixture
def worker(live: Live, spawn: Spawn) -> Program:
    started = spawn("worker", "--id", "w1", "shop:app", "--concurrency", "7", "--label", "gpu=true")
    started.says("worker w1 serves echo (version 1), broken")
    until_sync(lambda: live.text("action", "ls").count("\n") == 4 and live.text("worker", "ls"))
    assert "has edition" not in started.log.read_text()
    return started


def test_a_worker_of_edition_1_recommends_edition_2(spawn: Spawn, tmp_path: Path) -> None:
    (tmp_path / "shop.py").write_text(SHOP.replace(", edition=2", ""))
    spawn("worker", "shop:app").says("has edition 1; use App(edition=2) for")


def patch_and_look_back(live: Live, run: str) -> None:
    assert live.text("run", "patch", run, "sum", "4", "--reason", "a\x1b[2J\nb").startswith("patch")
    *_, ended, edited = [it.split("\t") for it in live.text("run", "history", run).splitlines()]
    assert edited[1:] == ["step.patched", "0", r"The step 'sum' was patched: a\x1b[2J b (it was 3)"]
    last = live.json("run", "history", run)["entries"][-1]
    assert (last["former"], last["output"], last["reason"]) == ("3", "4", "a\x1b[2J\nb")
    for at, then in (ended[0], "3"), (edited[0], "4"), (str(last["at_ms"]), "4"):
        assert live.json("run", "history", run, "--at", at)["steps"][0]["output"] == then
    assert live.text("run", "history", run, "--at", ended[0]).startswith(f"at        {ended[0]}\n")
    assert "is not a valid time" in live("run", "history", run, "--at", "soon").stderr
    assert "did not exist" in live.error("run", "history", run, "--at", "1d ago")["message"]
    assert "as VALUE" in live("run", "patch", run, "0").stderr


@pytest.mark.usefixtures("worker")
def test_a_run_is_followed_paused_and_answered(live: Live, spawn: Spawn) -> None:
    run = live.text("run", "start", "order", "--key", "k").strip()
    assert live.json("run", "start", "order", "--key", "k") == {"id": run, "existed": True}
    follower = spawn("run", "show", run, "--follow")
    follower.says(f"flo run send {run} approval VALUE")
    assert live.text("run", "pause", run) == "paused\n"
    assert live.json("run", "send", run, "note", "--key", "click")["existed"] is False
    assert "sent before" in live.text("run", "send", run, "note", "--idempotency-key", "click")
    live.text("run", "send", run, "approval", "-", stdin='"Zoë"\r\n'.encode("utf-16"))
    assert live.json("run", "show", run)["why"] == [f"The run is paused: flo run resume {run}"]
    assert live.text("run", "resume", run) == "resumed\n"
    assert follower.end() == 0
    follower.says('result    "Zoë"')
    assert "0\tstep\tsum\tdone\t" in live.text("run", "show", run)
    patch_and_look_back(live, run)
    assert live.text("run", "ls").startswith(f"{run}\torder\tcompleted\t")
    assert live("run", "send", run, "approval").exit_code == 1
    assert live.text("run", "retry", run, "--from-step", "1") == "retried\n"


def test_results_and_errors_reach_a_terminal_escaped(
    live: Live, worker: Program, monkeypatch: pytest.MonkeyPatch
) -> None:
    echo = ("action", "invoke", "echo", "\x1b[2J\x07", "--wait")
    assert live.text(*echo) == "\x1b[2J\x07"
    failed = live.json("run", "start", "broken", "--wait", exit_code=1)
    assert failed["error"] == "ValueError: no \x1b[2J card"
    monkeypatch.setattr(output, "is_terminal", lambda name: name == "stdout")
    assert live.text(*echo) == "\\x1b[2J\\x07\n"
    shown = "ValueError: no \\x1b[2J card"
    assert shown in live("run", "start", "broken", "--wait").stderr
    # As the error, in the history and in the traceback.
    assert live.text("run", "show", str(failed["id"])).count(shown) == 3
    worker.says(shown)


def test_a_worker_is_listed_and_drained(live: Live, worker: Program) -> None:
    row = live.text("worker", "ls").split("\t")
    assert (row[0], row[2], row[4]) == ("w1", "0/7", "gpu=true")
    assert live.text("run", "start", "echo", "1", "--labels", '{"gpu": true}', "--wait") == "1"
    run = live.text("run", "start", "echo", "--label", "zone=eu").strip()
    assert 'has the labels zone="eu"' in live.text("run", "show", run)
    assert live.text("worker", "drain", "w1") == "draining w1\n"
    assert worker.end() == 0
    assert live.error("worker", "drain", "w2")["code"] == "NOT_FOUND"


def test_a_signal_lets_a_job_finish(live: Live, worker: Program, tmp_path: Path) -> None:
    run = live.text("run", "start", "slow").strip()
    worker.says("slow began")
    worker.process.terminate()
    worker.says("stopping")
    (tmp_path / "go").touch()
    assert worker.end() == 0
    assert live.json("run", "show", run)["state"] == "completed"


def test_a_second_ctrl_c_does_not_wait(live: Live, worker: Program) -> None:
    live.text("run", "start", "slow")
    worker.says("slow began")
    worker.process.send_signal(signal.SIGINT)
    worker.says("stopping")
    worker.process.send_signal(signal.SIGINT)
    assert worker.end() == -signal.SIGINT


def test_a_worker_waits_for_its_cluster(spawn: Spawn) -> None:
    host = f"127.0.0.1:{free_base_port(1)}"
    waiting = spawn("worker", "shop.py:app", "--host", host, "--format", "json")
    waiting.says("waiting for the cluster")
    waiting.process.terminate()
    assert waiting.end() == 0
    levels = [json.loads(line)["level"] for line in waiting.log.read_text().splitlines()]
    assert levels == ["warning", "info", "info"]


@pytest.mark.parametrize(
    ("target", "code", "message"),
    [
        ("shop", "", "is not MODULE:APP"),
        ("shpo.jobs:app", "", "there is no module 'shpo.jobs'"),
        ("shop:ap", "", "has no 'ap': give shop:app"),
        ("shop:echo", "", "of type Function, not a flo.App"),
        ("bad:app", "import shpo", 'bad.py", line 1'),
        ("bad:app", "raise SystemExit(0)", "exits with 0 when it is imported"),
        ("bad:app", "import flo; app = flo.App(edition=2)", "has no functions"),
    ],
)
def test_no_app(spawn: Spawn, tmp_path: Path, target: str, code: str, message: str) -> None:
    (tmp_path / "bad.py").write_text(code)
    refused = spawn("worker", target)
    assert refused.end() == 2
    refused.says(message)


def test_an_action_without_a_worker(live: Live) -> None:
    live.text("action", "register", "a", "--timeout", "2m", "--max-retries", "5", "--owner", "\a")
    live.text("action", "register", "b")
    assert live.text("action", "list") == "a\t2m\t5\t\\x07\nb\t30s\t3\t-\n"
    assert live.json("action", "list", "--limit", "1")["more"]
    once = ("action", "invoke", "a", "-", "--raw", "--idempotency-key", "k", "--priority", "7")
    run = live.text(*once, stdin=b"\xff").strip()
    assert live.json(*once, stdin=b"other") == {"id": run}
    status = live.json("action", "status", run)
    assert (status["input_base64"], status["priority"]) == ("/w==", 7)
    assert "No worker serves 'a'" in str(status["why"])
    late = live.text("run", "start", "a", "--delay", "30h").strip()
    assert "is due in 1d" in live.text("run", "show", late)
    assert live.json("action", "runs", "a", "--limit", "1")["more"]
    assert live.text("run", "cancel", run, "--reason", "too late") == "cancelled\n"
    assert live.json("run", "cancel", run, exit_code=1) == {"id": run, "changed": False}
    assert "too late" in str(live.json("run", "show", run, "-f", exit_code=1)["error"])
    assert live.text("action", "runs", "a", "--state", "cancelled").startswith(run)
    assert live.text("action", "rm", "a") == "deleted a\n"
    assert "not defined" in str(live.error("action", "invoke", "a")["message"])
