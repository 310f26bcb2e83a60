"""Lasting conditions with real nodes, the disk that slows down, and the measure of lost time."""

import asyncio
import time
from random import Random

from bench.chaos import report
from bench.chaos.faults import TargetPicker
from bench.chaos.histories.liveness import CLAIM, covered_s
from bench.chaos.lasting_faults import LASTING_LINKS, SustainedFault
from bench.chaos.lost_time import StallMeter
from bench.chaos.proofs import until
from bench.chaos.rounds import ChaosSettings
from tests.chaos.kit import good_run_of


async def test_partitions_commit_in_time_with_distance_slow_syncs_and_a_kill(tmp_path, shim):
    name = "distance and slow syncs, then a kill"
    groups = {
        "lasting-disks": {name: lambda draw: SustainedFault(draw.nodes, draw.one(), 0.15, 0.1)}
    }
    result = await good_run_of(
        tmp_path, ChaosSettings(1, 1, names=(name,), shim=shim, groups=groups)
    )
    assert CLAIM in [each.claim for each in result.checks]
    before, after = result.rounds[0].phases
    assert (before.killed, before.bound_s) == (None, 2.5)
    assert after.killed in (1, 2, 3)
    assert min(before.worst.seconds, after.worst.seconds) >= 0.15 + 0.1
    report.write(result, tmp_path)
    assert report.read(tmp_path).rounds == result.rounds
    page = (tmp_path / report.PAGE_FILE).read_text()
    assert f"a round trip of 150 ms, syncs of 100 ms, node {after.killed} killed" in page


def test_a_cut_link_leaves_a_majority_only_if_one_of_its_ends_is_killed():
    make = LASTING_LINKS["a cut link, then a kill"]
    faults = [make(TargetPicker(Random(seed), [1, 2, 3])) for seed in range(50)]
    found = {(each.victim in each.cut, each.majority) for each in faults}
    assert found == {(True, True), (False, False)}


def test_syncs_take_the_time_of_a_slow_disk(disk, execute):
    disk.slow_down(0.2, first_s=0.05)
    execute("""
import time
fd = os.open("a", os.O_RDWR | os.O_CREAT)
for least_s in (0.05, 0.2, 0.2):
    began = time.monotonic()
    os.fdatasync(fd)
    assert time.monotonic() - began >= least_s
""")
    assert disk.slowed == 3
    disk.slow_down(3600)
    disk.speed_up()
    execute("write('a', 0, b'x')")


async def test_a_stop_of_the_harness_is_lost_time(tmp_path):
    lost = StallMeter(tmp_path)
    watching = asyncio.create_task(lost.watch([]))
    await until("a first measurement", lambda: bool(lost.spans))
    since = time.monotonic()
    time.sleep(0.5)  # noqa: ASYNC251
    to = time.monotonic()
    await until("a further measurement", lambda: lost.spans[-1][1] >= to)
    watching.cancel()
    assert covered_s(lost.spans, since, to) >= 0.4


def test_lost_time_counts_once(tmp_path):
    lost = StallMeter(tmp_path)
    for span in ((0, 1), (2, 3), (4, 5), (2.5, 6)):
        lost.add(*span)
    assert lost.spans == [(0, 1), (2, 6)]
