"""`flo chaos` with a cluster of its own."""

import asyncio
import json
import os
import shlex
import signal
import socket
import subprocess
import sys
import tempfile
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from bench.chaos import catalog, command
from bench.chaos.cluster import ChaosCluster
from bench.chaos.command_folder import claim
from bench.chaos.command_process import InterruptState
from bench.chaos.command_progress import ProgressDisplay
from bench.chaos.command_run import ChaosRunPlan, conduct
from bench.chaos.defects import DEFECTS
from bench.chaos.load import Load, LoadContext
from bench.chaos.loads.catalog import LOADS
from bench.chaos.result import RoundResult
from bench.chaos.rounds import ChaosSettings
from flo.cli import main
from tests.support.processes import child_environment

ROOT = Path(__file__).parents[2]
REPORT = {"report.html", "report.json", "timeline.svg"}
FLO = (sys.executable, "-m", "flo")


@pytest.fixture
def flo(tmp_path, monkeypatch):
    """Runs `flo chaos` in an empty directory, up to its plan, which `flo.plans` gets."""

    def invoke(*arguments, **environment):
        return CliRunner().invoke(main, ["chaos", *arguments], prog_name="flo", env=environment)

    invoke.plans = []
    monkeypatch.setattr(command, "run_apart", lambda work: invoke.plans.append(work.args[0]) or 0)
    monkeypatch.setattr(command, "find_compiler", lambda: None)
    monkeypatch.chdir(tmp_path)
    return invoke


@pytest.mark.early
def test_a_good_run_leaves_its_report_alone_and_touches_no_other_cluster(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as other:
        done = subprocess.run(
            [*FLO, "chaos", "--seed", "5", "--rounds", "2", "--faults", "freeze", "--json"],
            cwd=tmp_path,
            env=child_environment(FLO_HOST=f"127.0.0.1:{other.getsockname()[1]}"),
            capture_output=True,
            text=True,
            check=False,
        )
        other.setblocking(False)
        with pytest.raises(BlockingIOError):
            other.accept()
    assert done.returncode == 0, done.stderr + done.stdout
    folder, printed = tmp_path / "flo-chaos-5", json.loads(done.stdout)
    assert {each.name for each in tmp_path.rglob("*")} == {folder.name, *REPORT}
    assert printed == {**json.loads((folder / "report.json").read_text()), "folder": str(folder)}
    assert (printed["verdict"], len(printed["rounds"])) == ("all good", 2)
    assert {each["subject"] for each in printed["checks"]} >= {*LOADS, "cluster"}
    told = done.stderr.splitlines()
    assert [" round " in line for line in told] == [False, True, True, False], told


class Wrong(Load):
    name = "wrong"

    async def work(self):
        raise AssertionError(f"a write is lost: see {self.scene.cluster.directory}/wrong.txt")

    async def more(self):
        await asyncio.Event().wait()

    def judge(self, *, has_ended):
        (self.scene.cluster.directory / "wrong.txt").write_text("the history")
        return []


@pytest.mark.nightly
async def test_a_failure_leaves_all_that_repeats_it(tmp_path, capsys, monkeypatch):
    arguments = ["--hurt", "it's $HOME; `x`.toml"]
    plan = ChaosRunPlan(ChaosSettings(7, 3), [Wrong], ChaosCluster, "its own", arguments)
    echo = tmp_path / "an echo"
    echo.write_text('#!/bin/sh\nprintf "%s\\n" "$@"\n')
    echo.chmod(0o755)
    monkeypatch.setattr("bench.chaos.command_folder.sys", SimpleNamespace(executable=str(echo)))
    folder = claim(tmp_path / "out", 7)
    assert await conduct(plan, folder, InterruptState()) == 1
    kept = {"repeat.sh", "state.txt", "chaos.log", "wrong.txt", "node-1", "node-1.log"}
    assert {each.name for each in folder.iterdir()} >= REPORT | kept
    printed = capsys.readouterr()
    assert printed.out.splitlines()[-1] == "failed"
    assert f"{folder}/wrong.txt" in printed.out
    assert "repeat.sh" in printed.err
    assert "before reaching" in json.loads((folder / "report.json").read_text())["left_out"]["kill"]
    repeated = await asyncio.to_thread(subprocess.check_output, [folder / "repeat.sh", "--keep"])
    expected = ["chaos", "--seed", "7", "--rounds", "1", *arguments, "--keep"]
    assert repeated.decode().splitlines() == ["-P", "-m", "flo", *expected]


class Starting:
    """A cluster that does not get beyond its start."""

    def __init__(self, folder, start):
        self.directory, self._start = Path(tempfile.mkdtemp(dir=folder)), start

    async def __aenter__(self):
        await self._start()

    async def __aexit__(self, *_):
        pass


@pytest.mark.parametrize(("code", "told"), [(3, "node 1 did not start"), (130, "was cancelled")])
async def test_a_run_that_ends_early_is_reported(tmp_path, capsys, code, told):
    interrupts = InterruptState()

    async def start():
        if code == 3:
            raise RuntimeError(told)
        interrupts.add()
        interrupts.add()
        await asyncio.Event().wait()

    plan = ChaosRunPlan(
        ChaosSettings(7, 3), [], lambda folder: Starting(folder, start), "", as_json=True
    )
    assert await conduct(plan, tmp_path, interrupts) == code
    printed = json.loads(capsys.readouterr().out)
    assert printed["verdict"] == "inconclusive"
    assert told in printed["checks"][0]["detail"]
    assert (tmp_path / "repeat.sh").exists()


_INTERRUPTED = """
import subprocess
from bench.chaos import command_process

async def work(interrupts):
    node = subprocess.Popen(["sleep", "300"])
    print("started", flush=True)
    await interrupts.finish.wait()
    print(interrupts.cancel.is_set(), node.poll(), flush=True)
    await interrupts.cancel.wait()
    return 7

command_process._SAME_S = 0
raise SystemExit(command_process.run_apart(work))
"""


@pytest.mark.parametrize("second", [signal.SIGTERM, signal.SIGKILL], ids=lambda each: each.name)
def test_ctrl_c_spares_the_nodes_and_no_process_outlives_the_command(second):
    program = [sys.executable, "-c", _INTERRUPTED]
    with subprocess.Popen(
        program, stdout=subprocess.PIPE, text=True, start_new_session=True
    ) as process:
        assert process.stdout.readline() == "started\n"
        os.killpg(process.pid, signal.SIGINT)
        assert process.stdout.readline() == "False None\n"
        process.send_signal(second)
        assert process.stdout.read() == "", "the pipe ends with the last process that has it"
    assert process.returncode == (7 if second is signal.SIGTERM else -second)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("--faults kil", "did you mean kill?"),
        ("--faults kill,", "choose from kill, freeze"),
        ("--loads keys --loads Queue", "did you mean queues?"),
        ("--plant stale", "did you mean stale-read?"),
        ("--duration soon", "not a duration"),
        ("--duration 7h", "7h is more than 6h"),
        ("--duration 0", "0 is less than 1s"),
        ("--rounds 0", "--rounds"),
        ("--rounds 50001", "more than 50000"),
        ("--seed -1", "--seed"),
        ("--host 127.0.0.1:1", "add --hurt"),
        ("--namespace mine", "omit --namespace"),
        ("--hurt missing.toml", "missing.toml: the file cannot be read"),
        ("--hurt missing.toml --plant stale-read", "omit --hurt"),
        ("--out .", "is not empty"),
        ("--out mine", "is a file"),
        ("--out mine/below", "cannot use the folder"),
    ],
)
def test_wrong_usage_starts_nothing(flo, tmp_path, arguments, message):
    (tmp_path / "mine").touch()
    refused = flo(*arguments.split())
    assert (refused.exit_code, refused.stdout, flo.plans) == (2, "", [])
    assert message in refused.stderr
    assert [each.name for each in tmp_path.iterdir()] == ["mine"]


def test_without_a_compiler_groups_are_left_out_unless_they_are_named(flo):
    assert flo().exit_code == 0
    assert "compiler" in flo.plans[0].left_out["power"]
    refused = flo("--faults", "kill,power", "--json")
    assert (refused.exit_code, json.loads(refused.stderr)["error"]["code"]) == (3, "CANNOT_START")


def test_deploys_need_the_load_runs(flo):
    flo("--loads", "keys")
    assert (
        flo.plans[0].left_out["deploy"] == "this fault group needs the `runs` workload in --loads"
    )
    assert not [name for name in flo.plans[0].settings.names if "deploy" in name]
    refused = flo("--faults", "deploy", "--loads", "keys")
    assert (refused.exit_code, "needs the `runs` workload" in refused.stderr) == (2, True)


def test_only_groups_that_need_the_shim_get_it(flo, monkeypatch, shim):
    monkeypatch.setattr(command, "find_compiler", lambda: "cc")
    monkeypatch.setattr(command, "build_shim", lambda *_: shim)
    flo()
    flo("--faults", "kill")
    assert [(each.settings.shim, each.left_out) for each in flo.plans] == [(shim, {}), (None, {})]


def test_the_repetition_has_the_same_plan_and_another_folder(flo, tmp_path):
    flo("--seed", "3", "--duration", "1h", "--faults", "cut, kill", "--loads", "runs,keys")
    flo("--seed", "3", "--rounds", "9", *flo.plans[0].arguments)
    first, again = flo.plans
    assert shlex.join(again.arguments) == "--faults kill,cut --loads keys,runs"
    limits = {"rounds_max": 9, "faults_s": float("inf")}
    assert (vars(again.settings), again.loads) == (vars(first.settings) | limits, first.loads)
    assert sorted(each.name for each in tmp_path.iterdir()) == ["flo-chaos-3", "flo-chaos-3-2"]


def test_it_refuses_where_it_cannot_judge(flo, monkeypatch):
    optimized = subprocess.run(
        [sys.executable, "-O", "-m", "bench.chaos", "--list"], capture_output=True, check=False
    )
    assert (optimized.returncode, b"python -O" in optimized.stderr) == (3, True)
    monkeypatch.setattr("flo.cli.chaos.sys", SimpleNamespace(platform="darwin"))
    refused = flo()
    assert (refused.exit_code, "needs Linux" in refused.stderr) == (3, True)


def test_the_list_and_the_manual_name_everything(flo):
    listed = json.loads(flo("--list", "--json").stdout)
    assert listed["faults"] == {group: list(kinds) for group, kinds in catalog.GROUPS.items()}
    text, manual = flo("--list").stdout, (ROOT / "docs" / "reference" / "chaos.md").read_text()
    for name in (*catalog.GROUPS, *LOADS, *DEFECTS):
        assert f"\n{name} " in text
        assert f"`{name}`" in manual


def test_a_terminal_has_one_line_that_changes(capsys):
    scene = LoadContext(None, 1)
    scene.meter.note("keys", None)
    scene.rounds.done.append(RoundResult(["kill a node"], ["kill"], [2], 0.0))
    ProgressDisplay(scene, is_live=True).show()
    shown = capsys.readouterr().err
    assert shown.startswith("\r")
    assert shown.endswith("round 1: kill a node (node 2)")
