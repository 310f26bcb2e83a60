"""For tests in which no request shall time out, also on a host that stalls."""

from contextlib import contextmanager

import pytest

from flo import FloClient


@contextmanager
def patient_clients():
    """Gives a minute to new clients that name no timeout, such as those of nodes and engines."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(FloClient.__init__.__kwdefaults__, "timeout_ms", 60_000)
        yield
