"""The command line against a small real cluster."""

import json
from collections.abc import Iterator
from typing import TypeAlias, cast
from uuid import uuid4

import pytest
from click.testing import CliRunner, Result

from bench.harness.local_cluster import LocalCluster
from flo.cli import main
from tests.support.led_cluster import led_cluster

Document: TypeAlias = dict[str, object]


class Live:
    """Runs `flo ARGUMENTS` against a real cluster, in a namespace of its own."""

    def __init__(self, endpoints: str) -> None:
        self.namespace = uuid4().hex
        self.options = ("--host", endpoints, "-n", self.namespace)

    def __call__(self, *arguments: str, stdin: bytes = b"") -> Result:
        """What a command did."""
        return CliRunner().invoke(main, [*self.options, *arguments], input=stdin, prog_name="flo")

    def text(self, *arguments: str, stdin: bytes = b"") -> str:
        """What a command printed that succeeded."""
        ran = self(*arguments, stdin=stdin)
        assert (ran.exit_code, ran.stderr) == (0, ""), ran.stderr
        return ran.stdout

    def json(self, *arguments: str, exit_code: int = 0, stdin: bytes = b"") -> Document:
        """The object that a command printed; nothing else may stand there."""
        ran = self("--format", "json", *arguments, stdin=stdin)
        assert (ran.exit_code, ran.stderr) == (exit_code, ""), ran.stderr
        assert ran.stdout.count("\n") == 1
        return cast("Document", json.loads(ran.stdout))

    def error(self, *arguments: str, exit_code: int = 1) -> Document:
        """The error as it stands in JSON; nothing was printed to stdout."""
        ran = self("--format", "json", *arguments)
        assert (ran.exit_code, ran.stdout) == (exit_code, ""), ran.stderr
        return cast("Document", json.loads(ran.stderr)["error"])


@pytest.fixture(scope="module")
def live_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    """Three real nodes for a file. Idle ones would take a twentieth of a processor from all later
    tests."""
    with led_cluster(tmp_path_factory.mktemp("live"), stable=True) as running:
        yield running


@pytest.fixture
def live(live_cluster: LocalCluster) -> Live:
    return Live(live_cluster.endpoints)


@pytest.fixture(autouse=True)
def no_progress_by_chance(monkeypatch):
    """A busy machine would add lines to a command's output."""
    monkeypatch.setattr("flo.cli.runs.run_bulk.PROGRESS_S", 3600)
