"""A short damage campaign, the same damage under load, and whether the checks can fail."""

import json
import subprocess
import sys
from random import Random

import lmdb
import pytest
from click.testing import CliRunner

from bench.__main__ import main
from bench.chaos import file_damage
from bench.chaos.damage_faults import DAMAGE_FAULTS
from bench.chaos.live_pages import live_offsets
from bench.chaos.loads.keys import KeyLoad
from bench.chaos.rounds import ChaosSettings
from bench.damage.model import ExpectedData, WrongAnswer
from bench.damage.results import STALE_PAGE, TrialOutcome, TrialResult
from cluster import Node, NodeConfig
from cluster.storage import wal_format
from cluster.testing import free_ports
from tests.chaos.kit import good_run_of
from tests.support.processes import child_environment


def campaign(*arguments):
    command = [sys.executable, "-m", "bench", "damage", *map(str, arguments)]
    done = subprocess.run(
        command, capture_output=True, text=True, env=child_environment(), check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.timeout(600)
def test_a_short_campaign_with_every_kind_and_start_order(tmp_path):
    file = tmp_path / "results.json"
    options = ("--seed", 16, "--trials", 8, "--json", file, "--resume", "--logs", tmp_path)
    printed = campaign(*options)
    rows = json.loads(file.read_text())["rows"]
    assert {row["kind"] for row in rows} == set(file_damage.KINDS)
    assert len({row["order"] for row in rows}) == 6
    assert TrialOutcome.REFUSED not in [row["outcome"] for row in rows]
    assert any(row["has_backup"] for row in rows)
    assert campaign(*options) == printed, "it resumes, and finds nothing left to do"


@pytest.mark.nightly
@pytest.mark.timeout(600)
def test_real_nodes(tmp_path):
    assert "2 trials" in campaign("--real", "--seed", 2, "--trials", 2, "--logs", tmp_path)


@pytest.mark.parametrize("content", [None, "", "[]", '{"header": {"settings": {}}}'])
def test_resuming_needs_a_file_of_this_command(content, tmp_path):
    file = tmp_path / "other.json"
    file.write_text(content or "")
    options = [] if content is None else ["--json", str(file)]
    assert CliRunner().invoke(main, ["damage", "--resume", *options]).exit_code == 2
    assert file.read_text() == (content or "")


async def test_the_model_notices_each_kind_of_loss(tmp_path):
    listen, peers = (f"127.0.0.1:{port}" for port in free_ports(2))
    losses = {
        "mget": lambda client: client.kv.delete(min(model.keys)),
        "scan": lambda client: client.kv.put("key-invented", b""),
        "incr": lambda client: client.kv.delete("a"),
        "queue": lambda client: client.queue.dequeue("b", 1),
        "stream": lambda client: client.stream.append("c", b"invented"),
    }
    async with Node(
        NodeConfig(tmp_path, listen=listen, peer_listen=peers, partition_count=1)
    ) as node:
        for name, lose in losses.items():
            model, client = ExpectedData(), node.client(name)
            await model.write(client, Random(1))
            await model.check(client)
            await lose(client)
            with pytest.raises(WrongAnswer, match=name):
                await model.check(client)


def test_a_stale_page_excuses_neither_a_lost_write_nor_a_bad_backup():
    def failures(limit):
        return [
            o for o in TrialOutcome if TrialResult(0, "", "", 0, "", limit, o, "", True).is_failure
        ]

    assert failures(STALE_PAGE) == [TrialOutcome.LOST, TrialOutcome.BAD_BACKUP, TrialOutcome.STUCK]
    assert failures("") == [TrialOutcome.WRONG, *failures(STALE_PAGE)]


def test_only_damage_in_the_last_batch_counts_as_a_torn_tail(tmp_path):
    payload = b"x" * 60
    batches = [wal_format.pack_batch_header(n, 1, 0, 0, payload)[0] + payload for n in (1, 2)]
    segment = tmp_path / "wal" / wal_format.segment_name(1)
    segment.parent.mkdir()
    for seed in range(50):
        segment.write_bytes(b"".join(batches))
        done = file_damage.damage_file(tmp_path, file_damage.FLIPPED, {}, Random(seed))
        assert segment.read_bytes() != b"".join(batches)
        assert done.is_torn_tail == (done.offset >= len(batches[0]))


def test_the_live_pages_are_enough_to_read_every_row(tmp_path):
    rows = [(b"%04d" % n, b"v" * 100) for n in range(500)]
    with lmdb.open(str(tmp_path), max_dbs=1) as env:
        table = env.open_db(b"table")
        for _ in range(3):
            with env.begin(table, write=True) as txn:
                txn.cursor().putmulti(rows)
        size = env.stat()["psize"]
    data = (tmp_path / "data.mdb").read_bytes()
    live = live_offsets(data, b"")
    assert len(live) * size < len(data) / 2
    pages = [
        data[at : at + size] if at in live else bytes(size) for at in range(0, len(data), size)
    ]
    (tmp_path / "data.mdb").write_bytes(b"".join(pages))
    with lmdb.open(str(tmp_path), max_dbs=1) as env, env.begin(env.open_db(b"table")) as txn:
        assert list(txn.cursor()) == rows


@pytest.mark.parametrize(
    "rounds", [2, pytest.param(3 * len(DAMAGE_FAULTS), marks=pytest.mark.nightly)]
)
async def test_damaged_files_under_load(rounds, tmp_path, shim):
    settings = ChaosSettings(1, rounds, fault_s=(0.1, 0.1), names=(*DAMAGE_FAULTS,), shim=shim)
    await good_run_of(tmp_path, settings, KeyLoad)
    logs = "".join(path.read_text() for path in tmp_path.rglob("node-*.log"))
    assert logs.count("chaos: ") == rounds
