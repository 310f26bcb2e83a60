"""What commands print with `--format json`, and their exit codes: from real runs."""

import asyncio
import json
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TypeAlias, cast
from uuid import uuid4

from click.testing import CliRunner

import flo
from flo.cli import main

from . import commands, later_answers
from .names import Entry

Json: TypeAlias = object
_VARYING = ("findings[]", "reports[]")
"""Parts of the status that depend on the moment and the machine."""


class Runner:
    """Runs commands, and notes what they print."""

    def __init__(self, endpoints: str) -> None:
        # Of its own, so that it is the first to use its queues.
        self.endpoints, self.namespace = endpoints, f"list-{uuid4().hex}"
        self._options = ("--host", endpoints, "--format", "json")
        self.entries: dict[str, Entry] = {}
        self._commands = commands.found()

    def has(self, words: str) -> bool:
        """Whether the release has this command or option."""
        return f"flo {words}" in self._commands

    @contextmanager
    def serving(self, words: str, *arguments: str, stream: str = "stdout") -> Iterator[None]:
        """For a command that runs until SIGTERM: notes its first line, and its exit code."""
        command = [sys.executable, "-m", "flo.cli", *self._options, *words.split(), *arguments]
        with subprocess.Popen(command, **{stream: subprocess.PIPE}) as process:
            try:
                found = json.loads(getattr(process, stream).readline())
                yield
            finally:
                process.terminate()
                process.communicate()
        self.note(words, found, exit_code=process.returncode)

    def __call__(
        self, words: str, *arguments: str, case: str = "", given: bytes = b""
    ) -> dict[str, Json]:
        """The object that the command `words` printed; `case` is what is special about this run."""
        options = (*self._options, *(("--namespace", self.namespace) if self.namespace else ()))
        done = CliRunner().invoke(main, [*options, *words.split(), *arguments], input=given)
        try:
            found = json.loads(done.stdout or done.stderr)
        except ValueError:
            # It failed in an unforeseen way, and has no keys.
            found = {}
        name = f"{words} ({case})" if case else words
        self.note(name, found, exit_code=done.exit_code)
        return cast("dict[str, Json]", found)

    def note(self, name: str, found: Json, **more: Json) -> None:
        keys = [row for row in _keys(found, "").items() if not row[0].startswith(_VARYING)]
        self.entries[name] = {**more, "keys": dict(sorted(keys))}


def found(endpoints: str) -> dict[str, Entry]:
    """By command."""
    run = Runner(endpoints)
    _keys_and_values(run)
    _transactions(run)
    _queues(run)
    _streams(run)
    _groups(run)
    run("cluster status")
    run("kv get", "a", "b", case="wrong usage")
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{closed.getsockname()[1]}"
        run("kv get", "a", "--host", address, "--timeout", "1000", case="nobody there")
    run.note("cluster_status of a client", asyncio.run(_status(endpoints)))
    if flo.__version__ != "0.1.0":
        later_answers.run_all(run)
    return run.entries


def _keys_and_values(run: Runner) -> None:
    run("kv set", "a", "1")
    run("kv set", "a", "2", "--cas", "999999", case="another version")
    run("kv get", "a")
    run("kv get", "nothing", case="not found")
    run("kv mget", "a", "nothing")
    run("kv exists", "a")
    run("kv exists", "nothing", case="no")
    run("kv history", "a")
    run("kv list")
    run("kv list", "--keys-only", case="--keys-only")
    run("kv incr", "n")
    run("kv touch", "a", "--ttl", "1000")
    run("kv persist", "a")
    run("kv set", "raw", "-", given=b"\xff")
    run("kv get", "raw", case="no text")
    run("kv jset", "j", "$", '{"a": 1}')
    run("kv jget", "j", "$.a")
    run("kv jdel", "j", "$.a")
    run("kv delete", "a")
    run("kv delete", "a", case="not found")


def _transactions(run: Runner) -> None:
    txn = str(run("kv begin", "{t}").get("txn"))
    run("kv set", "{t}a", "1", "--txn", txn, case="--txn")
    run("kv commit", txn)
    run("kv rollback", str(run("kv begin", "{t}").get("txn")))


def _queues(run: Runner) -> None:
    run("queue enqueue", "q", "one", "two")
    run("queue peek", "q")
    run("queue dequeue", "q", "--count", "2")
    run("queue dequeue", "q", case="nothing there")
    run("queue touch", "q", "1")
    run("queue ack", "q", "1")
    run("queue nack", "q", "2", "--dlq")
    run("queue dlq list", "q")
    run("queue dlq requeue", "q", "2")
    run("queue dlq purge", "q")
    run("queue ls")
    run("queue info", "q")
    run("queue configure", "q", "--visibility", "60000")
    run("queue purge", "q")


def _streams(run: Runner) -> None:
    run("stream create", "c")
    run("stream alter", "c", "--maxlen", "100")
    run("stream delete", "c")
    run("stream append", "s", "one", "two", "-H", "by=Ada")
    run("stream read", "s")
    run("stream read", "nothing", case="nothing there")
    run("stream ls")
    run("stream info", "s")


def _groups(run: Runner) -> None:
    run("stream group create", "s", "made")
    run("stream group delete", "s", "made")
    run("stream group join", "s", "g", "w")
    records = run("stream group read", "s", "g", "w").get("records")
    first = [str(each.get("id")) for each in cast("list[dict[str, Json]]", records or [])[:1]]
    run("stream group pending", "s", "g")
    run("stream group info", "s", "g")
    run("stream group claim", "s", "g", "w")
    run("stream group touch", "s", "g", *first)
    run("stream group nack", "s", "g", *first)
    run("stream group ack", "s", "g", *first)
    run("stream group leave", "s", "g", "w")
    run("stream trim", "s", "--maxlen", "1")


async def _status(endpoints: str) -> Json:
    """The status document of one node."""
    async with flo.FloClient(endpoints) as client:
        return await client.cluster_status()


def _keys(value: Json, where: str) -> dict[str, str]:
    """The type of each value, by the way to it."""
    if isinstance(value, dict):
        rows = cast("dict[str, Json]", value)
        dot = f"{where}." if where else ""
        return {key: kind for name in rows for key, kind in _keys(rows[name], dot + name).items()}
    if isinstance(value, list):
        keys = {where: "array"}
        for item in cast("list[Json]", value):
            for key, kind in _keys(item, f"{where}[]").items():
                # Null says least: another item may have more.
                keys[key] = keys.get(key, kind) if kind == "null" else kind
        return keys
    names = {bool: "boolean", int: "number", float: "number", str: "string", type(None): "null"}
    return {where: names[type(value)]}
