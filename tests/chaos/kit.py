"""A run of `flo chaos` within a test."""

import sys

from bench.chaos.cluster import ChaosCluster
from bench.chaos.loads.keys import KeyLoad
from bench.chaos.result import ChaosResult, CheckResult, CheckStatus
from bench.chaos.run import STATE_FILE, ChaosRun


def say(line):
    sys.stdout.write(line + "\n")


async def run_of(directory, settings, *loads, **options) -> ChaosResult:
    """`options` are those of the cluster."""
    cluster = ChaosCluster(directory, settings.shim, **options)
    blank = ChaosResult(settings.seed, command="", release="", machine="", cluster="", began="")
    result = await ChaosRun(cluster, loads, settings, blank).go(say)
    for each in result.checks:
        say(f"{each.status}: {each.subject}: {each.claim} {each.evidence}\n{each.detail}".strip())
    if (state := cluster.directory / STATE_FILE).exists():
        say(state.read_text())
    return result


async def good_run_of(directory, settings, *loads, **options) -> ChaosResult:
    result = await run_of(directory, settings, *loads, **options)
    assert result.verdict is CheckStatus.GOOD, [each for each in result.checks if each.detail]
    return result


class UnderNewLeaders(KeyLoad):
    def judge(self, *, has_ended: bool) -> list[CheckResult]:
        checks = super().judge(has_ended=has_ended)
        if has_ended:
            self.scene.rounds.check_enough()
        return checks
