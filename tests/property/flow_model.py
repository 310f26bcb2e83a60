"""What flow control promises, as a judge of takes. It has no queue and no timer: for each take it
works out from all runs who may go, and it shares no code with the state machine.

    not early   no run is taken before its time, while it is paused, or by an unsuitable worker
    rate        counted takes of a key are at least the throttle's interval apart
    limits      a take exceeds neither the concurrency of its key nor that of its actor
    no idling   a take with room leaves no eligible run
    priority    no run begins before an eligible one of a higher priority
    order       no run begins before an older eligible one of its key and priority
    turns       no key begins two runs while another one is eligible and begins none; if runs ask
                for labels or versions, this holds among the takes of each kind of worker

An import and the rise of the level leave some facts open. They are `None`, and each promise takes
them in favour of the state machine.
"""

from collections import Counter
from dataclasses import dataclass, field
from typing import NamedTuple

NEVER = float("inf")


class Worker(NamedTuple):
    name: bytes
    labels: tuple[bytes, ...] = ()
    version: int = 1


@dataclass
class Run:
    id: bytes = field(repr=False)
    number: int
    key: str
    actor: str
    priority: int
    labels: tuple[bytes, ...]
    version: int
    due_ms: float
    """From when it wants a task; NEVER while it has one, or waits for a message."""
    is_new: bool = True
    """No code of it has run."""
    is_retry: bool | None = False
    has_slot: bool | None = False
    is_paused: bool = False
    is_waiting: bool = False
    """For a time or a message, unless `due_ms` has come."""
    task: object = field(default=None, repr=False)

    def suits(self, worker):
        return set(self.labels) <= set(worker.labels) and self.version <= worker.version


class Model:
    def __init__(self, rules, *, has_demands, releases_backoff):
        self.releases_backoff = releases_backoff
        self._has_demands = has_demands
        self.rules = rules
        self.runs = {}
        """Those that have not ended."""
        self.is_judging = True
        self.met = Counter()
        self._counted = {}
        """By key: the latest take that the throttle must count, and the shortest interval since."""
        self._perhaps_counted = {}
        self._paced_before = set()
        self._passed = {}
        """By key, priority and worker: the keys that have begun a run while it could have."""

    def _require(self, holds, promise, *detail):
        assert holds or not self.is_judging, f"{promise}: {detail} with {self.rules}"

    # --- who may go ---

    def _is_counted(self, run):
        return run.is_new or (self.rules.throttle_retries and run.is_retry)

    def _has_room(self, run, holds):
        """`holds` are the values of `has_slot` that count as a slot."""
        inside = [each for each in self.runs.values() if each.has_slot in holds and each is not run]
        if self.rules.actor_key and any(each.actor == run.actor for each in inside):
            return False
        return not 0 < self.rules.concurrency <= sum(each.key == run.key for each in inside)

    def _may_go(self, run, now_ms, worker):
        is_early = now_ms < self._perhaps_counted.get(run.key, -NEVER) + self.rules.throttle_ms
        if (is_early and self._is_counted(run) is not False) or (worker and not run.suits(worker)):
            return False
        return run.has_slot or self._has_room(run, (True, None))

    def _eligible(self, now_ms, worker=None):
        """An actor chooses one of its runs in advance. So a run can count on it only if all others
        that want it could go too."""
        wanting = [run for run in self.runs.values() if run.due_ms <= now_ms and not run.is_paused]
        able = {run.number for run in wanting if self._may_go(run, now_ms, worker)}
        unsure = {run.actor for run in wanting if run.number not in able and self.rules.actor_key}
        found = [run for run in wanting if run.number in able]
        return [run for run in found if run.has_slot or run.actor not in unsure]

    def _rivals(self, now_ms, worker=None):
        """The eligible runs that have not begun, and share their actor with no other."""
        actors = Counter(run.actor for run in self.runs.values() if self.rules.actor_key)
        found = self._eligible(now_ms, worker)
        return [run for run in found if run.is_new and actors[run.actor] <= 1]

    # --- the promises ---

    def judge_take(self, worker, tasks, now_ms, *, is_full, is_settled):
        """Until the partition `is_settled`, due timers may keep runs back. So may the wait for a
        favourite worker."""
        is_settled = is_settled and not self.rules.sticky_ms
        for task in tasks:
            run = self.runs[task.run]
            self._check_limits(run, worker, now_ms)
            if is_settled and run.is_new:
                rivals = self._rivals(now_ms, worker)
                self._check_order(run, rivals)
                self._check_turns(run, rivals, worker if self._has_demands else None)
            self._take(run, task, now_ms)
        if is_settled and not is_full:
            left = self._eligible(now_ms, worker)
            self._require(not left, "no idling", now_ms, worker, left)
            self.met["held back"] += any(each.due_ms <= now_ms for each in self.runs.values())

    def _check_limits(self, run, worker, now_ms):
        is_due = run.due_ms <= now_ms and not run.is_paused and run.suits(worker)
        assert is_due, f"not early: {now_ms, worker, run}"
        has_room = run.has_slot is not False or self._has_room(run, (True,))
        self._require(has_room, "limits", now_ms, run)
        if self._is_counted(run) and run.key in self._counted:
            self._require(now_ms >= sum(self._counted[run.key]), "rate", now_ms, run, self._counted)

    def _check_order(self, run, rivals):
        for other in rivals:
            self._require(other.priority <= run.priority, "priority", run, other)
            if (other.key, other.priority) == (run.key, run.priority):
                self._require(other.number >= run.number, "order", run, other)

    def _check_turns(self, run, rivals, kind):
        if run.has_slot:  # It was given back, and has had its turn already.
            return
        for key in {each.key for each in rivals if each.priority == run.priority} - {run.key}:
            passed = self._passed.setdefault((key, run.priority), {}).setdefault(kind, set())
            self._require(run.key not in passed, "turns", key, run)
            passed.add(run.key)
            self.met["turns"] += 1

    def _take(self, run, task, now_ms):
        is_counted = self._is_counted(run)
        if is_counted is not False:
            self._perhaps_counted[run.key] = now_ms
        if is_counted and self.rules.throttle_ms and self.is_judging:
            self._paced_before.discard(run.key)
            self._counted[run.key] = now_ms, self.rules.throttle_ms
            self.met["paced"] += 1
        run.task, run.due_ms, run.has_slot, run.is_waiting = task, NEVER, True, False
        run.version = task.version  # The first worker gives a run its own.
        self._passed.pop((run.key, run.priority), None)
        self.note_time(now_ms)

    # --- what else happens ---

    def note_time(self, now_ms):
        """A round counts only while its key could go all the time."""
        for kind in {kind for kinds in self._passed.values() for kind in kinds}:
            able = {(each.key, each.priority) for each in self._rivals(now_ms, kind)}
            for place in self._passed.keys() - able:
                self._passed[place].pop(kind, None)

    def change_rules(self, now_ms, **changes):
        self.rules = self.rules._replace(**changes)
        # A key whose last time is from the former level may wait one new interval.
        self._perhaps_counted |= dict.fromkeys(self._paced_before, now_ms)
        for key, (at_ms, interval_ms) in self._counted.items():
            self._counted[key] = at_ms, min(interval_ms, self.rules.throttle_ms)
        for run in self.runs.values():
            if self.rules.release_waiting and run.is_waiting and run.due_ms > now_ms:
                run.has_slot = False

    def end_task(self, run, due_ms, *, is_retry=False, waits=False):
        run.is_new, run.is_retry, run.is_waiting = False, is_retry, waits
        self.give_back(run, due_ms)
        if waits and self.rules.release_waiting:
            run.has_slot = False

    def back_off(self, run, now_ms, ms):
        self.end_task(run, now_ms + ms, is_retry=True)
        if ms and self.releases_backoff:
            run.has_slot = False

    def give_back(self, run, due_ms):
        run.task, run.due_ms = None, due_ms
        if run.is_paused and self.rules.release_paused:
            run.has_slot = False

    def pause(self, run, now_ms):
        """Pauses or resumes. A resumed run that does not want a task yet takes a free slot."""
        run.is_paused = not run.is_paused
        if run.task is None and self.rules.release_paused:
            is_early = not run.is_paused and run.due_ms > now_ms and not run.is_new
            waits = self.rules.release_waiting if run.is_waiting else self.releases_backoff
            run.has_slot = None if is_early and not waits else False

    def rise(self, ready, now_ms):
        """The former level has given slots to the `ready` runs, and times to others."""
        self.is_judging = True
        self._passed.clear()
        self._paced_before = {*self._perhaps_counted, *[run.key for run in self.runs.values()]}
        self.change_rules(now_ms)
        for run in self.runs.values():
            if not run.is_new:
                run.is_retry = run.is_retry and None
            if run.id in ready and not run.has_slot:
                run.has_slot = None

    def move(self, now_ms):
        """An export ends all tasks. It has neither turns, nor the times of takes, nor slots."""
        self._counted.clear()
        self._passed.clear()
        rules = self.rules
        may_release = rules.release_paused or rules.release_waiting or rules.throttle_retries
        may_release |= self.releases_backoff
        for run in self.runs.values():
            if run.task:
                self.end_task(run, now_ms)
            if run.is_new:
                run.has_slot = False
            else:
                run.is_retry = None
                releases = rules.release_waiting if run.is_waiting else self.releases_backoff
                is_free = run.due_ms > now_ms and releases
                run.has_slot = False if is_free else None if may_release else run.has_slot or None
