"""`flo bench`: what it loads and refuses, and what it does to a cluster that runs already."""

import asyncio
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from bench.__main__ import main as module_main
from bench.commands.catalog import COMMANDS
from bench.commands.measurement import measurement
from bench.commands.options import SecondsParam
from bench.installation import own_environment
from bench.load.workloads import WORKLOADS
from bench.scenarios import runner
from bench.scenarios.results import load
from cluster.testing import HOST, HeldPorts
from flo import FloClient
from flo.cli import main
from tests.access.kit import PATIENCE_S, ROOT_KEY, running
from tests.access.tls_kit import served

BRIEFLY = ("--count", "1", "--warmup", "0", "--repetitions", "1", "--outstanding", "2")


def flo(*arguments: object, **environment: str) -> Result:
    words = list(map(str, arguments))
    return CliRunner().invoke(main, words, env=environment, catch_exceptions=False)


async def contents(client: FloClient) -> list[tuple[object, object]]:
    return [(each["namespace"], each.get("key", each)) async for each in client.export()]


def test_the_help_of_flo_loads_no_bench() -> None:
    program = (
        "import sys\nfrom flo.cli import main\n"
        "main(['--help'], standalone_mode=False)\n"
        "assert 'bench.commands' not in sys.modules"
    )
    ran = subprocess.run([sys.executable, "-c", program], capture_output=True, check=True)
    assert b"\n  bench " in ran.stdout


def test_help_names_the_command_as_it_was_called() -> None:
    assert "Example: flo bench idle " in flo("bench", "idle", "--help").stdout
    shown = CliRunner().invoke(module_main, ["idle", "--help"]).stdout
    assert "Example: python -m bench idle " in shown
    assert module_main.commands.keys() == {*COMMANDS, "counters"}


@pytest.mark.parametrize(
    ("arguments", "advice"),
    [
        ("--host HOST bench failover", "`flo bench failover` cannot use a running cluster"),
        ("bench members --host HOST", "measure your cluster with `flo bench run --host`"),
        (
            "bench run --host HOST --nodes 3",
            "--nodes applies only to nodes that the benchmark starts",
        ),
        ("bench run --tls", "name it with --host"),
        ("--format json bench idle", "pass --json FILE"),
        ("bench run --json /proc/rows.json", "cannot write /proc/rows.json"),
        ("bench counters", "`python -m bench counters` in a clone"),
        ("bench idle --seconds nan", "'nan' is not a duration"),
        ("bench sleepers --idle 2h", "is not in the range"),
    ],
)
def test_refusals_name_the_remedy(arguments: str, advice: str) -> None:
    with HeldPorts(1) as ports:
        refused = flo(*arguments.replace("HOST", f"{HOST}:{ports.numbers[0]}").split())
    assert refused.exit_code == 2
    assert advice in refused.stderr


def test_sigterm_interrupts_a_bench() -> None:
    @measurement("wait", "")
    def wait() -> None:
        assert callable(signal.getsignal(signal.SIGTERM))
        signal.raise_signal(signal.SIGTERM)

    assert "Aborted!" in CliRunner().invoke(wait).stderr


def test_seconds_take_units() -> None:
    assert [SecondsParam(0)(each) for each in ("1.5", "250ms", "1m30s")] == [1.5, 0.25, 90]


def test_own_nodes_get_no_settings_of_the_user(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    kept = {"FLO_BENCH_PYTHON": "python", "PATH": "bin"}
    assert own_environment({**kept, "FLO_JOIN": "db1:9500"}) == {**kept, "PYTHONSAFEPATH": "1"}


def test_the_environment_chooses_no_cluster(tmp_path: Path) -> None:
    small = ("--nodes", 1, "--partitions", 1, "--keys", 100, "--dir", tmp_path)
    before = dict(os.environ)
    with HeldPorts(1) as ports:
        ran = flo("bench", "run", *BRIEFLY, *small, FLO_HOST=f"{HOST}:{ports.numbers[0]}")
    assert ran.exit_code == 0, ran.output
    assert "FLO_HOST is not used" in ran.stderr
    assert dict(os.environ) == before


@pytest.mark.nightly
async def test_a_cluster_with_tls_and_keys_is_measured_and_left_as_it_was(tmp_path: Path) -> None:
    path = tmp_path / "theirs.json"
    async with served(tmp_path) as node:
        key = await node.nodes.create_key("shop", "admin", "shop")
        async with node.client(key=ROOT_KEY, namespace="shop") as client:
            await client.kv.put("key-000000000001", b"theirs")
            await client.queue.enqueue("{bench-0-0}", b"theirs")
            before = await contents(client)
            ran = await asyncio.to_thread(
                flo,
                *("--host", node.nodes.endpoint(), "--tls-ca", node.authority.path, "bench", "run"),
                *("-n", "shop", "--operations", "all", "--clients", "leaders", "--keys", 4000),
                *("--json", path, *BRIEFLY),
                FLO_KEY=key,
            )
            assert ran.exit_code == 0, ran.output
            assert await contents(client) == before
            assert (await client.kv.get("key-000000000001")).value == b"theirs"
    results = load(path)
    assert [(row["operation"], row["errors"]) for row in results["rows"]] == [
        (name, 0) for name in WORKLOADS
    ]
    assert results["header"]["settings"]["nodes"] == 1
    assert key not in path.read_text() + ran.output


async def test_a_key_that_could_not_clean_up_is_refused_first(tmp_path: Path) -> None:
    async with running(tmp_path) as nodes:
        key = await nodes.create_key("web", "write", "shop")
        run = ("bench", "run", "--host", nodes.endpoint())
        for more, code, advice in (
            ((), 3, "Pass an API key with FLO_KEY"),
            (("--key", key), 2, "and its namespace with --namespace"),
            (("--key", key, "-n", "shop", "--operations", "enqueue"), 2, "admin permission"),
        ):
            refused = await asyncio.to_thread(flo, *run, *more)
            assert (refused.exit_code, refused.stdout) == (code, "")
            assert advice in refused.stderr


@pytest.mark.nightly
async def test_an_address_that_leads_nowhere_and_an_interruption(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(row: dict[str, object], **_: object) -> None:
        assert row["clients"] == "spread"
        raise KeyboardInterrupt

    monkeypatch.setattr(runner, "line", interrupt)
    with HeldPorts(1) as ports:
        async with running(tmp_path, advertise=f"{HOST}:{ports.numbers[0]}") as nodes:
            run = ("bench", "run", "--host", nodes.endpoint(), "--keys", 100, *BRIEFLY)
            ran = await asyncio.to_thread(flo, *run, FLO_NAMESPACE="shop")
            assert ran.exit_code == 130, ran.output
            assert "in the namespace flo-bench" in ran.stdout
            assert "`leaders` is left out" in ran.stdout
            async with FloClient(nodes.endpoint()) as client:
                assert await contents(client) == []


@pytest.mark.nightly
async def test_no_transaction_is_left_open(tmp_path: Path) -> None:
    """The windows together have more than the 1,024 that a node allows."""
    path = tmp_path / "txn.json"
    async with running(tmp_path) as nodes:
        ran = await asyncio.to_thread(
            flo,
            *("bench", "run", "--host", nodes.endpoint(), "--operations", "txn3", "--json", path),
            *(
                "--outstanding",
                600,
                "--count",
                1,
                "--warmup",
                0,
                "--repetitions",
                1,
            ),
            *("--timeout", f"{PATIENCE_S}s"),  # So many transactions overload the node.
        )
    assert ran.exit_code == 0, ran.output
    assert [row["errors"] for row in load(path)["rows"]] == [0, 0]
