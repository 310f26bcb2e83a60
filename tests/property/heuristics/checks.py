"""Executes one program in several ways, and compares the outcomes with the right one."""

import pickle
import re
import shutil
import subprocess
import sys
from collections import Counter
from contextlib import ExitStack, contextmanager
from functools import partial

from tests.property.heuristics import execution
from tests.property.heuristics.execution import execute
from tests.property.heuristics.programs import Program
from tests.property.heuristics.released import corrected
from tests.support.old_release import PINNED, PRESENT, ROOT, unpack

RELEASES = PINNED["0.18.1.dev0"], PINNED["0.19.1.dev0"]
UNSTORED = {"late semaphore", "late booking"}
"""A timeout around a global semaphore is no step, so any replay that gets the semaphore blocks."""


class Trial:
    """Each public method is a check. `others` execute programs in other processes."""

    def __init__(self, program, check, others=()):
        self.program, self._others = program, others
        self.breaches, self.counts, self.outcomes = [], Counter(), []
        getattr(self, check)()

    def plain(self):
        """With a restart of the worker in every second program."""
        if self.program.seed % 2:
            self._deploy("restart", (execute, "plain"), (execute, "plain"), may_block=False)
        else:
            self._judge("plain", self._execute(execute, "plain"), may_block=False)

    def cautious(self):
        setting = ("exposed", "opaque", "impatient")[self.program.seed % 3]
        self._judge(setting, self._execute(execute, setting), may_block=True)

    def wrapped(self):
        turn, is_removed = divmod(self.program.seed % 6, 2)
        settings = ["plain", ("wrappers", "factory", "renamed")[turn]][:: -1 if is_removed else 1]
        if "factory" in settings:  # A set of its tasks has no fixed order, as the manual says.
            self.program = Program(self.program.seed, without=["loop over done"])
        self._deploy(" to ".join(settings), *[(execute, each) for each in settings])

    def python(self):
        workers = [(execute, "plain"), (self._others[0], "plain")]
        if self.program.seed % 2:
            self._deploy("from the other Python", *reversed(workers))
        else:
            self._deploy("to the other Python", *workers)

    def releases(self):
        program, new = self.program, self._execute(execute, "plain")
        self._judge("present", new, may_block=False)
        olds = [self._execute(each, "plain") for each in self._others]
        for commit, worker, old in zip(RELEASES, self._others, olds, strict=True):
            name, listed = commit[:8], corrected(commit[:8], program.edition)
            if not _fault_of(program, old):
                self.counts[f"{name}: right"] += 1
                continue
            self.counts[f"{name}: wrong"] += 1
            rest = Program(program.seed, without=listed)
            if fault := _fault_of(rest, self._execute(worker, "plain", program=rest)):
                self.breaches.append(f"{name} differs for a reason that is not listed: {fault}")
        first, second = [(sorted(it["effects"]), it["state"], it["result"]) for it in olds]
        if first == second:
            self.counts["the releases agree"] += 1
            self.counts["the releases agree, and are wrong"] += bool(_fault_of(program, olds[0]))
        if not any(_fault_of(program, each) for each in olds):
            counts = [each["executions"] for each in (*olds, new)]
            for name, count in zip((*RELEASES, "present"), counts, strict=True):
                self.counts[f"{name[:8]}: executions where both are right"] += count
            if counts[-1] > 2 * max(counts[:-1]):
                self.breaches.append(f"too many executions: {counts[-1]} against {counts[:-1]}")

    def upgrade(self):
        """A released worker begins the run, without the parts that it gets wrong."""
        seed, turn = self.program.seed, self.program.seed % 2
        name = RELEASES[turn][:8]
        self.program = Program(seed, without=corrected(name, self.program.edition))
        workers = (self._others[turn], "plain"), (execute, "plain")
        self._deploy(f"from {name}", *workers, may_block=False)

    def _execute(self, worker, *arguments, program=None):
        self.outcomes.append(worker((program or self.program).plan(), *arguments))
        return self.outcomes[-1]

    def _deploy(self, name, before, after, *, may_block=True):
        earlier = self._execute(*before, self.program.deploy_s)
        if earlier["state"] != "open":
            self.counts["ended before the deploy"] += 1
            self._judge(name, earlier, may_block=False)
            return
        outcome = self._execute(*after, None, earlier)
        self._judge(name, outcome, may_block=may_block)
        is_blocked = outcome["state"] == "blocked" and not self.program.kinds & UNSTORED
        if is_blocked and outcome["effects"] != earlier["effects"]:
            self.breaches.append(f"{name}: blocked after an effect: {outcome['reason']}")

    def _judge(self, name, outcome, *, may_block):
        cause = ", with a timeout that is no step" * bool(self.program.kinds & UNSTORED)
        self.counts[f"{name}{cause}: {outcome['state']}"] += 1
        if fault := _fault_of(self.program, outcome, may_block=may_block):
            self.breaches.append(f"{name}: {fault}")


def _fault_of(program, outcome, *, may_block=False):
    may_block |= bool(program.kinds & UNSTORED)
    effects, right = Counter(outcome["effects"]), Counter(program.effects)
    if outcome["errors"]:
        return f"the worker raised {outcome['errors']}"
    if effects - right:
        return f"wrong or repeated effects: {list(effects - right)}"
    if outcome["state"] == "blocked" and may_block:
        return None
    if outcome["state"] != "completed":
        return f"the run is {outcome['state']}: {outcome['reason']}"
    if effects != right or outcome["result"] != program.result:
        return f"the result is {outcome['result']}; missing effects: {list(right - effects)}"
    return None


@contextmanager
def served(python, release=PRESENT):
    """Gives a function like `execute`, which works in another process."""
    command, pipe = [python, "-m", execution.__name__], subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, env=release.environment) as process:
        yield partial(_ask, process)


def _ask(process, *arguments):
    pickle.dump(arguments, process.stdin)
    process.stdin.flush()
    return pickle.load(process.stdout)


@contextmanager
def released_workers(directory):
    """The older release has no simulated world, so it gets the newer one's, with its own names."""
    older, newer = releases = [unpack(each, directory / each) for each in RELEASES]
    world = (newer.source / "tests/property/sagas/world.py").read_text()
    world = world.replace("flo._util.thread_pool", "flo.functions._runtime.threads")
    world = world.replace('"task.attempt.monotonic",', "")
    world = re.sub(r'(_runtime\.|")(durable|worker|interruption)\.', r"\1", world)
    (older.source / "tests/property/sagas").mkdir()
    (older.source / "tests/property/sagas/world.py").write_text(world)
    package = "tests/property/heuristics"
    with ExitStack() as stack:
        for each in releases:
            shutil.copytree(ROOT / package, each.source / package)
        yield [stack.enter_context(served(sys.executable, each)) for each in releases]
