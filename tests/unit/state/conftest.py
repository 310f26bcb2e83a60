import pytest

from cluster.primitives.redis.limits import LARGE, SMALL


@pytest.fixture
def small_limits(monkeypatch):
    """Gives the newest level the Redis limits of the earlier ones, which are cheap to reach."""
    for name in ("commands", "elements", "read_bytes", "reply_bytes", "effects", "effects_bytes"):
        monkeypatch.setattr(LARGE, name, getattr(SMALL, name))
