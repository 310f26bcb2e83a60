"""Warnings about values from files, and control characters on a terminal."""

import asyncio
import json
import re
import subprocess
import sys
from contextlib import suppress

import click
import pytest
from click.testing import CliRunner

from flo import App, Context, FloError
from flo.cli import main
from flo.cli.common import output
from tests.support.stable_clusters import StableEmbeddedCluster

CONTROLS = "\x1b[8m\x07\r\x7f\x9b\u202e\u2066"
NAMES = (f"a{CONTROLS}z", "a\n\tz", "a\x9b\u202ez")
"""Some objects refuse the first two."""
RAW = re.compile("[\x00-\x08\x0b-\x1a\x1c-\x1f\x7f-\x9f\u202e\u2066]|\x1b\\[8m|a\n\tz")
LONG_RUNNING = ("bench", "chaos", "node", "up", "backup follow", "kv watch")
DESTRUCTIVE = {"ack", "cancel", "delete", "disable", "jdel", "leave", "purge", "remove", "trim"}
OPTIONS = {
    "key create": ["--allow", "read", "--keep-open"],
    "key require": ["--off"],
    "kv touch": ["--ttl", "1h"],
    "kv set": ["{}"],
    "kv jset": ["{}"],
    "namespace set": ["--history-bytes", "1000"],
    "queue configure": ["--max-attempts", "3"],
    "queue delete": ["--force"],
    "queue enqueue": ["1", "2"],
    "restore": ["--data-dir", f"restored{CONTROLS}"],
    "stream alter": ["--maxlen", "9"],
    "stream append": ["1", "2"],
    "stream delete": ["--force"],
    "stream group configure": ["--max-deliver", "3"],
    "stream trim": ["--maxlen", "9"],
}


@pytest.fixture(scope="module")
def nodes():
    with StableEmbeddedCluster() as running:
        yield running


@pytest.fixture
def flo(nodes, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def run(*arguments, stdin=b""):
        # With `color`, click leaves escape sequences in, as it does on a terminal.
        words = ["--host", nodes.endpoints, *arguments]
        return CliRunner().invoke(main, words, input=stdin, color=True, catch_exceptions=False)

    return run


@pytest.fixture
def terminal(monkeypatch):
    monkeypatch.setattr(output, "is_terminal", lambda name: name == "stdout")


def commands(group=main, path=()):
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        if not isinstance(command, click.Group):
            yield (*path, name), command
        elif name == "bench":
            yield (name,), command  # Its commands are slow to import.
        else:
            yield from commands(command, (*path, name))


async def fill(nodes, name):
    """Makes objects of this name, where it is allowed. Returns the id of a run."""
    app = App(edition=2)

    @app.function(name="fails", attempts=1)
    async def fails(ctx: Context) -> None:
        await ctx.step(name, lambda: name)
        raise ValueError(name)

    with suppress(FloError):

        @app.function(name=name, every="1d")
        async def daily(ctx: Context) -> None: ...

    start = {"wait_for_signal": {"type": name}, "transitions": {"success": "flo.Completed"}}
    definition = json.dumps({"kind": "Workflow", "name": name, "version": name, "start": start})
    async with nodes.client(name) as client:
        await client.kv.put(name, b"{}")
        await client.queue.enqueue(name, b"1")
        await client.stream.append(name, b"1")
        await client.stream.group_read(name, name, name)
        await client.secrets.set("token", "hush", description=name)
        with suppress(FloError):
            await client.workflow.create(name, definition)
        worker = client.new_worker(app, worker_id=name)
        await worker.announce()
        working = asyncio.create_task(worker.start())
        run = await client.start(fails)
        with suppress(FloError):
            await run.result()
        worker.stop()
        await working
        return run.id


@pytest.mark.usefixtures("terminal")
@pytest.mark.parametrize("name", NAMES, ids=ascii)
def test_no_command_prints_a_name_raw(nodes, flo, name):
    run_id = asyncio.run(fill(nodes, name))
    given = {"run_id": run_id, "sequences": "1", "ids": "1-0", "txn": "1", "path": "$"}
    lines = [[name], [f"--{name}"], ["stream", "read", "@events"]]
    for path, command in sorted(commands(), key=lambda each: each[0][-1] in DESTRUCTIVE):
        words = " ".join(path)
        lines.append([*path, f"--{name}"])
        if words not in LONG_RUNNING:
            needed = [
                p.name for p in command.params if isinstance(p, click.Argument) and p.required
            ]
            arguments = [given.get(each, name) for each in needed]
            lines.append([*path, *arguments, *OPTIONS.get(words, ())])
    lines += [["kv", "get", "key", name], ["import", f"no{name}"], ["export", f"no/{name}"]]
    results = [(line, flo("-n", name, *line)) for line in lines]
    assert [(line, ran.output) for line, ran in results if RAW.search(ran.output)] == []
    shown = ascii(name)[1:-1]
    assert sum(ran.exit_code == 0 and shown in ran.stdout for _, ran in results) >= 15


def test_a_pipe_gets_names_and_values_unchanged(flo):
    value = CONTROLS.encode() + b"\xff\r\n"
    flo("-n", "pipe", "kv", "set", NAMES[0], "-", stdin=value)
    assert flo("-n", "pipe", "kv", "get", NAMES[0]).stdout_bytes == value
    assert flo("-n", "pipe", "kv", "list").stdout_bytes == b"%b\t%b\n" % (NAMES[0].encode(), value)


@pytest.mark.usefixtures("terminal")
def test_json_on_a_terminal_keeps_its_meaning(flo):
    name = NAMES[2]
    flo("-n", "json", "kv", "set", name, f'"{name}"')
    for words, line in (("--format", "json", "kv", "jget", name), 0), (("export",), 1):
        text = flo("-n", "json", *words).stdout
        assert not RAW.search(text)
        assert json.loads(text.splitlines()[line])["value"].strip('"') == name


def test_the_log_of_a_node_has_escapes():
    program = (
        "import logging; from cluster.util.log_lines import log_to_stderr; log_to_stderr();"
        f"logging.error('%s', {NAMES[0]!a}, exc_info=ValueError({''.join(NAMES)!a}))"
    )
    log = subprocess.run([sys.executable, "-c", program], capture_output=True, check=True).stderr
    assert log.decode().count(ascii(CONTROLS)[1:-1]) == 2
    assert not RAW.search(log.decode())


@pytest.mark.parametrize(
    ("content", "warnings"),
    [
        (b"", ["is empty"]),
        (b"a\n", ["ends with a newline"]),
        (b"\xef\xbb\xbfa", ["UTF-8 byte order mark"]),
        ("a\r\n".encode("utf-16"), ["UTF-16 byte order mark", "ends with a newline"]),
        ("a".encode("utf-32"), ["UTF-32 byte order mark"]),
        (b"a\nb", []),
        (b"\x89PNG\n", []),
        (b"\x00\n", []),
    ],
)
def test_a_value_from_a_file_is_kept_with_a_warning(flo, tmp_path, content, warnings):
    (tmp_path / "value").write_bytes(content)
    ran = flo("kv", "set", "key", "--file", "value")
    assert ran.exit_code == 0
    assert all(each in line for each, line in zip(warnings, ran.stderr.splitlines(), strict=True))
    assert flo("kv", "get", "key").stdout_bytes == content


def test_every_command_warns_unless_it_parses_the_file(flo, tmp_path):
    (tmp_path / "value").write_bytes(b"{}\n")
    flo("action", "register", "name")
    given = {"run_id": flo("run", "start", "name").stdout.strip(), "path": "$"}
    silent = set()
    for path, command in commands():
        options = {option for each in command.params for option in each.opts}
        if "--file" in options:
            needed = [
                p.name for p in command.params if isinstance(p, click.Argument) and p.required
            ]
            arguments = [given.get(each, "name") for each in needed]
            ran = flo(*path, *arguments, "--file", "value", *options & {"--raw"})
            if "flo: warning: value ends with a newline" not in ran.stderr:
                silent.add(" ".join(path))
    workflows = {"workflow create", "workflow signal", "workflow start"}
    assert silent == {"event emit", "kv jset", *workflows}
    assert flo("run", "start", "name", "--file", "value").stderr == ""


def test_only_a_redirected_stdin_warns_of_its_newline(nodes, flo, tmp_path):
    assert flo("kv", "set", "key", "-", stdin=b"a\n").stderr == ""
    empty = flo("--format", "json", "kv", "set", "key", "-")
    assert "stdin is empty" in json.loads(empty.stderr)["warning"]["message"]
    (tmp_path / "value").write_bytes(b"a\n")
    words = [sys.executable, "-m", "flo.cli", "--host", nodes.endpoints, "kv", "set", "key", "-"]
    with (tmp_path / "value").open() as file:
        ran = subprocess.run(words, stdin=file, capture_output=True, check=True)
    assert b"stdin ends with a newline" in ran.stderr
