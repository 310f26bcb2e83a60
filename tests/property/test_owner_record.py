"""Once a process has claimed a directory, no earlier owner is allowed to write.

Machines without shared locks start, refresh, write, stall, stop and crash, each with its own clock.
A seed decides who runs at each read and write of the record, and which of these calls fail.
"""

import errno
import os
from collections import Counter
from contextlib import suppress
from random import Random
from types import SimpleNamespace

import pytest
from greenlet import getcurrent, greenlet

from flo._util import directory_lock
from flo._util.directory_lock import EXPIRY_S, REFRESH_S, DirectoryLock
from tests.support.machines import Machines

STEPS = 2000


class Crash(BaseException):
    pass


class Model:
    def __init__(self, seed, directory, monkeypatch):
        self.rng, self.directory, self.machines = Random(seed), directory, Machines(monkeypatch)
        self.file, self.newest, self.is_over = {}, None, False
        self.counts = Counter()
        calls = {"pread": self.read, "pwrite": self.write, "posix_fadvise": lambda *_: None}
        monkeypatch.setattr(directory_lock, "os", SimpleNamespace(**vars(os) | calls))
        monkeypatch.setattr(directory_lock, "sync_data", lambda _: self.call())
        monkeypatch.setattr(directory_lock, "_now", lambda: self.machines.now + getcurrent().clock)
        monkeypatch.setattr(directory_lock._logger, "disabled", True)

    def read(self, _descriptor, _nbytes, offset):
        self.call()
        return self.file.get(offset, b"")

    def write(self, _descriptor, data, offset):
        self.call()
        self.file[offset] = data

    def call(self):
        self.pause()
        if self.rng.random() < 0.01:
            raise OSError(errno.EIO, "Input/output error")

    def pause(self, seconds=0.0):
        if self.rng.random() < 0.03:
            seconds = self.rng.uniform(0, 2 * EXPIRY_S)
        if not self.is_over:
            getcurrent().wakes_at = self.machines.now + seconds
            getcurrent().parent.switch()
        if self.is_over or self.rng.random() < 0.005:
            raise Crash

    def run_machine(self, name):
        while not self.is_over:
            name += "+" * (self.rng.random() < 0.1)  # A reboot.
            lock = self.machines.lock(name, self.directory)
            try:
                self.run_process(lock)
            except BlockingIOError:
                self.counts["refused"] += 1
            except (Crash, OSError):
                pass
            lock._is_owner = False  # So that it only closes the file.
            lock.close()

    def run_process(self, lock):
        while not lock.claim():
            self.pause(REFRESH_S)
        self.newest = lock
        self.counts["claimed"] += 1
        while self.rng.random() < 0.93:
            self.pause(self.rng.choice([0, REFRESH_S]))
            with suppress(OSError):
                if self.rng.random() < 0.3:
                    lock.refresh()
                lock.confirm()
                self.counts["wrote" if self.newest is lock else "overwrote"] += 1
            if not lock._is_owner:
                self.counts["replaced"] += 1
                return
        lock.close()

    def run(self):
        """The clock moves in whole seconds, so that machines often run at the same time."""
        machines = [greenlet(self.run_machine) for _ in range(3)]
        for number, each in enumerate(machines):
            each.clock = self.rng.randrange(10**6)
            each.switch(str(number))
        for _ in range(STEPS):
            while not (awake := [each for each in machines if each.wakes_at <= self.machines.now]):
                self.machines.now += 1
            self.rng.choice(awake).switch()
        self.is_over = True
        for each in machines:
            each.switch()
        return self.counts


def counts_by_seed(seeds, directory):
    found = {}
    for seed in seeds:
        with pytest.MonkeyPatch.context() as monkeypatch:
            found[seed] = Model(seed, directory, monkeypatch).run()
    return found


@pytest.mark.parametrize(
    "seeds", [range(25), pytest.param(range(25, 1000), marks=pytest.mark.long)], ids=["few", "many"]
)
def test_a_replaced_owner_never_writes(seeds, tmp_path):
    found = counts_by_seed(seeds, tmp_path)
    assert [seed for seed, counts in found.items() if counts["overwrote"]] == []
    total = sum(found.values(), Counter())
    assert all(total[each] > len(seeds) for each in ("refused", "claimed", "replaced", "wrote"))


def test_the_model_notices_an_owner_that_does_not_reread(tmp_path, monkeypatch):
    monkeypatch.setattr(DirectoryLock, "confirm", lambda _: None)
    assert any(each["overwrote"] for each in counts_by_seed(range(5), tmp_path).values())
