"""`python -m tests.property.sagas FIRST COUNT` tries seeds; without COUNT it shows one.

A first argument `asyncio` adds asyncio's constructs to the sagas, and `replays` compares the
executions of such programs.
"""

# ruff: noqa: T201

import logging
import sys
from collections import Counter
from functools import partial

from tests.property.sagas.asyncio_programs import AsyncioSaga
from tests.property.sagas.replays import ReplayTrial
from tests.property.sagas.trial import Trial

KINDS = {"asyncio": partial(Trial, program=AsyncioSaga), "replays": ReplayTrial}


def main(kind, first, count=0):
    logging.disable(logging.CRITICAL)
    ends, failed = Counter(), 0
    for seed in range(first, first + (count or 1)):
        trial = kind(seed)
        ends.update(trial.ends)
        failed += bool(trial.breaches)
        if trial.breaches:
            print(seed, *trial.forms, trial.breaches[0][:300])
    if not count:
        print(trial.source, trial.limits, trial.crashes, trial.ends, *trial.bank.log, sep="\n")
        for step in trial.details.steps:
            print(step.number, step.ended_ms, step.id, step.status, step.child, step.output[:99])
        print(*[(it.at_ms, it.kind, it.detail[:99]) for it in trial.details.notes], sep="\n")
    print(f"{failed} of {count or 1} programs break the rule; ends: {dict(ends)}")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main(KINDS.get(sys.argv[1], Trial), *map(int, filter(str.isdigit, sys.argv[1:]))))
