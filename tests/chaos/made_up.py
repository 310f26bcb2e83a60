"""Results that look like those of runs, for the tests of the report."""

from random import Random

from bench.chaos.result import (
    ChaosResult,
    CheckResult,
    CheckStatus,
    PerSecondCallStats,
    RoundResult,
)

RATES = {"writes": 38, "keys": 80, "queues": 70, "transactions": 45, "redis": 60, "runs": 40}
RATES["events"] = 50
KINDS = [
    # The name, the group, the nodes, whether a majority is left, and the usual gap.
    ("kill all", "kill", [1, 2, 3], False, 2.5),
    ("pause a node", "freeze", [2], True, 0.9),
    ("cut one way of a pair", "cut", [1, 3], True, 0.4),
    ("slow down all links", "slow", [1, 2, 3], True, 0.3),
    ("fill the disk of a node", "full-disk", [1], True, 0.6),
    ("empty a directory", "lost-disk", [3], True, 0.7),
    ("cut the power of all", "power", [1, 2, 3], False, 2.8),
    ("a clock an hour ahead", "clock", [2], True, 0.1),
    ("restart all in turn", "restart", [1, 2, 3], True, 0.2),
    ("remove a dead node", "members", [3], True, 1.0),
    ("kill all engines", "engine", [1, 2, 3], True, 0.1),
    ("kill a node", "kill", [1], True, 0.8),
]
DETAIL = """\
key 'k-17' is not linearizable: no order explains this read
  client 3  put(7)   41.203 s .. 41.219 s  ok
  client 1  get()    41.950 s .. 41.953 s  -> 6, although put(7) had been acknowledged
"""


def made_up(seconds, rounds):
    """A good run."""
    rng = Random(1)
    result = ChaosResult(
        seed=3141592653,
        command=f"flo chaos --seed 3141592653 --duration {seconds}s",
        release="0.12.0",
        machine="2 cores, 8 GiB, Linux 6.8, Python 3.12",
        cluster="3 nodes of its own with 4 partitions",
        began="2026-01-02T03:04:05+00:00",
        seconds=seconds + 4.2,
        verdict=CheckStatus.GOOD,
    )
    lost = [0.0] * (seconds + 10)
    for index in range(rounds):
        name, group, nodes, has_majority, gap_s = KINDS[index % len(KINDS)]
        began_s = round(1 + (index + rng.random() / 4) * (seconds - 2) / rounds, 2)
        gap_s = round(max(0.1, gap_s * rng.uniform(0.7, 1.5)), 2)
        one = RoundResult(
            [name], [group], nodes, began_s, began_s + rng.uniform(0.5, 2.5), has_majority
        )
        one.gap_s, one.recovery_s = gap_s, round(gap_s / 3, 2)
        if index % 5 == 3:
            one.names.append("kill a node")
            one.groups.append("kill")
        result.rounds.append(one)
        for at_s in range(int(began_s), int(began_s + gap_s) + 1):
            lost[at_s] = min(at_s + 1, began_s + gap_s) - max(at_s, began_s)
    result.timeline = [_second(at_s, lost[at_s], rng) for at_s in range(seconds)]
    result.checks = [
        CheckResult("cluster", "The replicas are equal, and no node has failed.", "4 partitions"),
        CheckResult(
            "keys", "Every key is linearizable.", "4,812 calls on 64 keys, 37 without an answer"
        ),
        CheckResult(
            "queues", "No acknowledged message is lost.", "2,107 messages, 12 delivered again"
        ),
    ]
    return result


def failed(result):
    """The same run, if it had ended in its last round."""
    result.verdict = CheckStatus.FAILED
    result.checks[1].status, result.checks[1].detail = CheckStatus.FAILED, DETAIL
    result.rounds[-1].healed_s = result.rounds[-1].recovery_s = None
    result.left_out = {"power": "there is no C compiler (gcc or cc)"}
    return result


def _second(at_s, lost, rng):
    if lost == 1:
        return PerSecondCallStats(at_s, {}, rng.randrange(60), None, None)
    share = (1 - lost) * rng.uniform(0.92, 1.08)
    succeeded = {load: round(rate * share) for load, rate in RATES.items()}
    p99_ms = round(rng.uniform(15, 40) + 1500 * lost, 2)
    return PerSecondCallStats(at_s, succeeded, int(20 * lost), round(rng.uniform(3, 5), 2), p99_ms)
