"""`python -m tests.property.heuristics CHECK FIRST COUNT` tries seeds; without COUNT it shows one.

plain      unchanged programs, half of them with a restart of the worker
cautious   the heuristics give their cautious answers
wrapped    a deploy begins or ends the wrapping or renaming of tasks
python     the run moves to or from `--python`, which needs Flo's dependencies
releases   the same program on released workers; `released.py` lists the differences
upgrade    a released worker begins the run, and the present one continues it
"""

# ruff: noqa: T201

import argparse
import sys
from collections import Counter
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.property.heuristics.checks import Trial, released_workers, served
from tests.property.heuristics.execution import quieten
from tests.property.heuristics.programs import Program


def show(trial):
    program = trial.program
    print(program.source, f"edition {program.edition}, {program.options}", sep="\n")
    print(f"deploy at {program.deploy_s} s; messages: {program.messages}")
    print(f"right: {program.result}, {program.effects}")
    for each in trial.outcomes:
        print("\n{state}: {result}, {reason}; {executions} executions; {effects}".format(**each))
        print(*each["steps"], sep="\n")


def main(given, others):
    counts, failed = Counter(), 0
    for seed in range(given.first, given.first + (given.count or 1)):
        trial = Trial(Program(seed), given.check, others)
        counts += trial.counts
        failed += bool(trial.breaches)
        if not given.count:
            show(trial)
        for breach in trial.breaches:
            program = trial.program
            print(f"{seed}, edition {program.edition}: {breach:.110}", sorted(program.kinds))
    print(*(f"{count:6} {name}" for name, count in sorted(counts.items())), sep="\n")
    print(f"{failed} of {given.count or 1} programs break the rule")
    return bool(failed)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument(
        "check", choices=("plain", "cautious", "wrapped", "python", "releases", "upgrade")
    )
    parser.add_argument("first", type=int)
    parser.add_argument("count", type=int, nargs="?")
    parser.add_argument("--python", required="python" in sys.argv)
    given, others = parser.parse_args(), ()
    quieten()
    with ExitStack() as stack:
        if given.check == "python":
            others = [stack.enter_context(served(given.python))]
        elif given.check in ("releases", "upgrade"):
            directory = Path(stack.enter_context(TemporaryDirectory()))
            others = stack.enter_context(released_workers(directory))
        sys.exit(main(given, others))
