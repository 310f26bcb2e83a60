"""The asynchronous tests here run on a loop whose clock ignores stalls of the machine."""

import asyncio
import math
import selectors
import time

import pytest

from flo._rpc.call import Call

_PASS_S = 0.002
"""The most that one pass of the loop takes by its clock."""


class _SteadySelector(selectors.DefaultSelector):
    def __init__(self):
        super().__init__()
        self._now = self._marked = time.monotonic()
        self._most = _PASS_S

    def time(self):
        return self._now + min(time.monotonic() - self._marked, self._most)

    def select(self, timeout=None):
        self._mark(math.inf if timeout is None else timeout + _PASS_S)
        try:
            return super().select(timeout)
        finally:
            self._mark(_PASS_S)

    def _mark(self, most):
        self._now, self._marked, self._most = self.time(), time.monotonic(), most


class SteadyLoop(asyncio.SelectorEventLoop):
    """Client and fake nodes share it, so a stall makes neither look silent to the other."""

    def __init__(self):
        self._steady = _SteadySelector()
        super().__init__(self._steady)

    def time(self):
        return self._steady.time()


def pytest_asyncio_loop_factories(config, item):
    del config, item
    return {"steady": SteadyLoop}


@pytest.fixture
def whole_waits(monkeypatch):
    """The client subtracts no time from `wait_ms`, so that requests can be compared exactly."""
    monkeypatch.setattr(Call, "_wait_left_s", lambda call, _: call.wait_s)
