"""What `flo doctor` prints, and a node whose log is JSON."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from cluster.testing import HeldPorts
from flo import FloClient
from flo.cli import main
from flo.cli.cluster.overview import ask_all
from tests.integration.kit import eventually
from tests.integration.monitor.watched import Watched
from tests.support.processes import child_environment


async def test_it_says_that_all_is_well_and_then_what_is_not(three: Watched) -> None:
    async def is_well() -> bool:
        ran = await three.flo("doctor")
        return (ran.exit_code, ran.stdout) == (0, "nothing is wrong; 3 of 3 nodes answered\n")

    await eventually("nothing is wrong", is_well)
    await three.stop(2, 3)
    critical = (
        "critical no_leader\n"
        "  partitions 0 and 1: no leader: nodes 2 and 3 are unreachable,"
        " 2 of 3 replicas are needed\n"
        "  To do: start node 2 or 3; if they are lost permanently, stop the other nodes and create"
        " a new cluster with `flo restore DIR --data-dir NEW`, where DIR is a backup, or the"
        " data directories that are left\n\ncritical no_control_leader\n"
    )

    async def is_critical() -> bool:
        return (await three.flo("doctor")).stdout.startswith(critical)

    await eventually("the critical finding comes first", is_critical)
    coloured = await three.flo("doctor", color=True)
    assert coloured.exit_code == 1
    assert coloured.stdout.startswith(click.style("critical", fg="red", bold=True))
    assert coloured.stdout.endswith("4 findings; 1 of 3 nodes answered\n")
    document = json.loads((await three.flo("--format", "json", "doctor")).stdout)
    assert document["healthy"] is False
    assert [each["reachable"] for each in document["nodes"]] == [True, False, False]


async def test_it_asks_nodes_that_the_first_one_has_never_met(three: Watched) -> None:
    three.keep_places()
    await three.stop(3)
    shutil.rmtree(three.data_dir(3))
    await three.start(3)
    async with FloClient(f"127.0.0.1:{three.ports[3]}") as client:
        views = await ask_all(client, timeout_ms=5000, hosts=three.endpoints)
    assert (views.first["node_id"], sorted(views.documents), views.errors) == (3, [1, 2, 3], {})


def test_it_helps_when_no_node_answers() -> None:
    with HeldPorts(1) as held:
        command = ["--host", f"127.0.0.1:{held.numbers[0]}", "--timeout", "300", "doctor"]
        text = CliRunner().invoke(main, command)
        as_json = CliRunner().invoke(main, [*command, "--json"])
    assert (text.exit_code, text.stdout) == (as_json.exit_code, as_json.stdout) == (3, "")
    assert f"No node answered at 127.0.0.1:{held.numbers[0]}" in text.stderr
    assert json.loads(as_json.stderr)["error"]["code"] == "CONNECTION_FAILED"


@pytest.mark.extended
def test_with_json_also_the_last_words_of_a_node_are_json(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    node = ["node", "--log-format", "json", "--data-dir", str(tmp_path / "file" / "data")]
    ran = subprocess.run(
        [sys.executable, "-m", "flo.cli", *node],
        env=child_environment(FLO_LOG_FROMAT="json"),
        capture_output=True,
        check=False,
    )
    *warnings, last = map(json.loads, ran.stderr.splitlines())
    assert (ran.returncode, last["level"]) == (3, "critical")
    assert str(tmp_path / "file") in last["message"]
    assert any("FLO_LOG_FROMAT" in each["message"] for each in warnings)
