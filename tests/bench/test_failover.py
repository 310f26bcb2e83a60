"""The figures of `failover` and `idle`."""

import os
import time

from bench.scenarios.failover import longest_gap_s
from bench.scenarios.idle import cpu_ns


def test_an_answer_that_was_on_its_way_does_not_hide_the_gap() -> None:
    assert longest_gap_s([1.0, 9.875, 10.125, 10.75, 10.875], 10.0) == 0.625


def test_writes_that_never_go_on_count_with_the_whole_wait() -> None:
    assert longest_gap_s([9.875, 10.125], 10.0) == longest_gap_s([], 10.0) == 15.0


def test_cpu_time_grows_with_work() -> None:
    before, until = cpu_ns(os.getpid()), time.thread_time() + 0.03
    while time.thread_time() < until:
        pass
    assert cpu_ns(os.getpid()) > before
