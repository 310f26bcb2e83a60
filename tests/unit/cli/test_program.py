"""What all commands have in common: help, typing errors, wrong usage."""

import json
import subprocess
import sys
from pathlib import Path

import click
import pytest
from click.testing import CliRunner

import flo
from flo._version import __version__, full_version
from flo.cli import main
from tests.unit.cli.conftest import Run


def test_version() -> None:
    printed = CliRunner().invoke(main, ["--version"], prog_name="flo")
    assert printed.stdout == f"flo {full_version()}\n"
    assert printed.stdout.split()[:2] == ["flo", __version__]


def _commands(group: click.Group, path: tuple[str, ...] = ()) -> list[tuple[str, ...]]:
    found: list[tuple[str, ...]] = [path]
    ctx = click.Context(group)
    for name in group.list_commands(ctx):
        command = group.get_command(ctx, name)
        assert command is not None
        if isinstance(command, click.Group):
            found += _commands(command, (*path, name))
        else:
            found.append((*path, name))
    return found


ALL = _commands(main)


@pytest.mark.parametrize("path", ALL, ids=" ".join)
def test_every_command_has_help_with_an_example(path: tuple[str, ...]) -> None:
    printed = CliRunner().invoke(main, [*path, "--help"], prog_name="flo")
    assert printed.exit_code == 0
    assert f"Example: {' '.join(('flo', *path))}" in printed.stdout or path in ((), ("completion",))
    assert "Example:" in printed.stdout


GROUPS = {path[:-1] for path in ALL if path}


@pytest.mark.parametrize(
    "path", [path for path in ALL if len(path) >= 2 and path not in GROUPS], ids=" ".join
)
def test_every_command_that_prints_json_says_its_shape(path: tuple[str, ...]) -> None:
    assert "JSON: {" in CliRunner().invoke(main, [*path, "--help"]).stdout


@pytest.mark.parametrize("path", sorted(GROUPS), ids=" ".join)
def test_a_group_alone_prints_its_help(path: tuple[str, ...]) -> None:
    alone = CliRunner().invoke(main, path)
    assert (alone.exit_code, alone.stderr) == (0, "")
    assert "Commands:" in alone.stdout


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["kv", "gett"], "No such command 'gett'. Did you mean 'get'?"),
        (["clustr"], "No such command 'clustr'. Did you mean 'cluster'?"),
        (["frobnicate"], "No such command 'frobnicate'."),
        (["kv", "get", "key", "--hoost", "x:1"], "Did you mean '--host'?"),
        (["kv", "set", "key", "-5"], "flo kv set -- KEY -5"),
    ],
)
def test_typing_errors(arguments: list[str], message: str) -> None:
    refused = CliRunner().invoke(main, arguments, prog_name="flo")
    assert (refused.exit_code, refused.stdout) == (2, "")
    assert message.replace("'", "") in refused.stderr.replace("'", "")


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        (["kv", "put"], "kv set"),
        (["kv", "del"], "kv delete"),
        (["kv", "rm"], "kv delete"),
        (["kv", "ls"], "kv list"),
        (["queue", "list"], "queue ls"),
        (["stream", "group", "dlq", "ls"], "stream group dlq list"),
    ],
    ids=" ".join,
)
def test_names_from_elsewhere(typed: list[str], meant: str) -> None:
    shown = CliRunner().invoke(main, [*typed, "-h"], prog_name="flo")
    assert shown.stdout.startswith(f"Usage: flo {meant} ")
    group = CliRunner().invoke(main, [*typed[:-1], "-h"], prog_name="flo").stdout
    assert f"\n  {typed[-1]} " not in group, "they are hidden"


@pytest.mark.parametrize(
    "path", [path for path in ALL if path and path not in GROUPS], ids=" ".join
)
@pytest.mark.extended(after=20)
def test_suggestions_take_and_change_nothing(path: tuple[str, ...]) -> None:
    refused = CliRunner().invoke(main, [*path[:-1], f"{path[-1]}x"], prog_name="flo")
    reads = {"get", "ls", "list", "read", "peek", "exists", "info", "mget", "history", "jget"}
    reads |= {"pending", "groups", "status", "export", "completion", "ttl", "watch", "runs", "show"}
    reads |= {"check", "definition", "list-definitions", "list-runs"}
    assert refused.exit_code == 2
    _, asked, meant = refused.stderr.partition("Did you mean ")
    if asked:
        assert meant.strip(" '?\n") in reads
        assert path[:-1] != ("stream", "group") or "read" not in meant


def test_wrong_usage_as_json() -> None:
    refused = CliRunner().invoke(main, ["--format", "json", "kv", "touch", "key"])
    assert (refused.exit_code, refused.stdout) == (2, "")
    assert json.loads(refused.stderr)["error"] == {
        "code": "WRONG_USAGE",
        "message": "Missing option '--ttl'.",
        "outcome": "not_applied",
        "retryable": False,
    }


@pytest.mark.parametrize(
    "arguments",
    [
        ["kv", "get", "key", "--bogus"],
        ["kv", "get"],
        ["kv", "get", "one", "two"],
        ["kv", "get", ""],
        ["kv", "get", "a\0b"],
        ["kv", "get", "k" * 5000],
        ["kv", "mget"],
        ["kv", "set", "key"],
        ["kv", "set", "key", "1", "--ttl", "0"],
        ["kv", "set", "key", "1", "--ttl", "-1"],
        ["kv", "set", "key", "1", "--ttl", "nan"],
        ["kv", "set", "key", "1", "--ttl", "1e30"],
        ["kv", "set", "key", "1", "--ttl", "soon"],
        ["kv", "set", "key", "1", "--cas", "-1"],
        ["kv", "set", "key", "1", "--cas", str(1 << 70)],
        ["kv", "set", "key", "1", "--nx", "--xx"],
        ["kv", "set", "key", "--file", "no-such-file"],
        ["kv", "incr", "key", "--by", str(1 << 70)],
        ["kv", "touch", "key"],
        ["kv", "list", "--limit", "0"],
        ["cluster", "status", "extra"],
        ["completion", "tcsh"],
        ["--format", "xml", "kv", "get", "key"],
        ["--host", "nonsense", "kv", "get", "key"],
        ["-n", "n" * 64, "kv", "get", "key"],
    ],
    ids=lambda arguments: " ".join(arguments)[:40],
)
def test_wrong_usage(run: Run, arguments: list[str]) -> None:
    refused = run(*arguments)
    assert refused.exit_code == 2
    assert refused.stdout == ""
    assert refused.stderr


def test_a_client_command_loads_nothing_of_the_server() -> None:
    program = (
        "import sys\n"
        "from flo.cli import main\n"
        "try:\n    main(['kv', 'get', 'key', '--host', '127.0.0.1:1'])\n"
        "except SystemExit:\n    pass\n"
        "heavy = ('cluster', 'rich', 'lmdb', 'uvloop', 'pysyncobj')\n"
        "print([name for name in sys.modules if name.split('.')[0] in heavy])\n"
    )
    ran = subprocess.run([sys.executable, "-c", program], capture_output=True, check=True)
    assert ran.stdout == b"[]\n"


def test_the_help_loads_no_command_and_no_client() -> None:
    program = (
        "import sys\nfrom flo.cli import main\n"
        "main(['--help'], standalone_mode=False)\n"
        "print(*sys.modules, file=sys.stderr)"
    )
    ran = subprocess.run([sys.executable, "-c", program], capture_output=True, check=True)
    heavy = {"cluster", "flo.cli.kv", "flo.client", "flo.wire.messages.core"}
    assert not heavy & set(ran.stderr.decode().split())


def test_the_help_has_the_first_sentence_of_each_command() -> None:
    commands = {name: load() for name, load in main.loaders.items()}
    assert main.summaries == {
        name: each.get_short_help_str(limit=200)
        for name, each in commands.items()
        if not each.hidden
    }


def test_the_client_needs_no_other_package():
    root = Path(flo.__file__).parents[1]
    subprocess.run([sys.executable, "-S", "-c", "from flo import *"], cwd=root, check=True)


@pytest.mark.parametrize("module", ["flo", "flo.cli"])
@pytest.mark.extended(after=1)
def test_it_runs_as_a_module(module: str) -> None:
    ran = subprocess.run(
        [sys.executable, "-m", module, "--version"], capture_output=True, text=True, check=True
    )
    assert ran.stdout.startswith("flo ")
