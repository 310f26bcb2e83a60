"""What the tests of `flo restore` share."""

import asyncio
import json
from contextlib import asynccontextmanager
from hashlib import blake2b
from tempfile import NamedTemporaryFile

from click.testing import CliRunner

from cluster.primitives.table import new_machine
from cluster.state.deletion_log import ROW_PREFIX
from cluster.state.store import Table
from cluster.storage.lmdb_store import read_copy
from flo import FloClient
from flo.cli import main
from tests.access.kit import ROOT_KEY, SECRET, Nodes

APART = 1_000_000_000


def flo(*arguments):
    words = [*map(str, arguments)]
    return CliRunner().invoke(main, words, prog_name="flo", catch_exceptions=False)


def flo_json(*arguments):
    ran = flo("--format", "json", *arguments)
    assert ran.exit_code == 0, ran.stderr
    return json.loads(ran.stdout)


def refusal(*arguments, exit_code=1):
    """The line with which `flo restore` refuses."""
    ran = flo("restore", *arguments)
    assert (ran.exit_code, ran.stdout) == (exit_code, ""), ran.stderr
    assert exit_code == 2 or ran.stderr.count("\n") == 1, ran.stderr
    return " ".join(ran.stderr.split())


async def back_up(nodes, directory):
    """Returns the time of the restore point."""
    with NamedTemporaryFile() as secret:
        secret.write(SECRET)
        secret.flush()
        options = ("--host", nodes.endpoint(min(nodes.nodes)), "--secret-file", secret.name)
        return (await asyncio.to_thread(flo_json, *options, "backup", "create", directory))["at_ms"]


def client_of(nodes, key=ROOT_KEY):
    endpoints = ",".join(map(nodes.endpoint, nodes.nodes))
    return FloClient(endpoints, key=key)


@asynccontextmanager
async def restored(arguments, directory, count=1, *, start=None, **settings):
    """The nodes of a restored cluster, with `report`; `start` names those that run, if not all."""
    nodes = Nodes(directory, count, **settings)
    options = ("--data-dir", directory, "--cluster", nodes.settings[1]["members"])
    nodes.report = await asyncio.to_thread(flo_json, "restore", *arguments, *options)
    for each in nodes.settings.values():
        each["partition_count"] = nodes.report["partitions"]
    try:
        for node in nodes.settings if start is None else start:
            await nodes.start(node)
        yield nodes
    finally:
        await nodes.stop_all()


async def fill(client, count=20, tag="key"):
    await asyncio.gather(*(client.kv.put(f"{tag}-{n}", b"%d" % n) for n in range(count)))


async def has_all(client, count=20, tag="key"):
    found = await asyncio.gather(*(client.kv.get(f"{tag}-{n}") for n in range(count)))
    return [each and each.value for each in found] == [b"%d" % n for n in range(count)]


def files_of(directory):
    """Whatever tells that something in it was changed."""
    return {
        path: (path.stat().st_mtime_ns, path.is_file() and blake2b(path.read_bytes()).digest())
        for path in (directory, *directory.rglob("*"))
    }


def content_of(directory):
    """The states that restored nodes begin with, but for where their sessions and versions start,
    which differs in each restore."""
    found = {}
    for path in sorted(directory.rglob("*.snapshot")):
        with read_copy(path) as txn:
            new_machine().load(txn)
            rows = [(table, *row) for table in Table for row in txn.scan(table, b"")]
        found[path.parent.relative_to(directory)] = [
            row
            for row in rows
            if row[0] != Table.META or not (row[1] == b"state" or row[1].startswith(ROW_PREFIX))
        ]
    assert found
    return found


def flip(path, offset):
    data = bytearray(path.read_bytes())
    data[offset] ^= 1
    path.write_bytes(data)


def sources_in(report):
    return {each["partition"]: each["node"] for each in report["copies"]}
