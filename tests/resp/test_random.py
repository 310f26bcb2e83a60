"""Random sequences of commands get the same replies from Redis and Flo, and leave the same data."""

from random import Random
from secrets import randbits

import pytest

from tests.resp.comparison import Comparison, Ports
from tests.resp.connection import words
from tests.resp.scenarios import Scenario, Step
from tests.support.redis_server import redis_server


@pytest.mark.parametrize(
    ("fixed", "fresh"), [(4, 0), pytest.param(100, 100, marks=pytest.mark.long)]
)
@pytest.mark.parametrize("is_spread", [False, True], ids=("numbered", "spread"))
def test_same_replies(ports, protocol, is_spread, fixed, fresh, only_seed):
    """Each seed has about 420 commands."""
    chosen = [*range(fixed), *(randbits(48) for _ in range(fresh))]
    for seed in chosen if only_seed is None else [only_seed]:
        steps = Scenario(seed, protocol, is_spread=is_spread).steps
        Comparison(ports, protocol, is_spread).check(steps, f"pytest tests/resp --seed {seed}")


@pytest.mark.parametrize(
    ("fixed", "fresh"), [(4, 0), pytest.param(100, 100, marks=pytest.mark.long)]
)
def test_same_notifications(ports, protocol, fixed, fresh, only_seed):
    chosen = [*range(100, 100 + fixed), *(randbits(48) for _ in range(fresh))]
    for seed in chosen if only_seed is None else [only_seed]:
        rng = Random(seed)
        some = "".join(rng.sample("g$lshzxtn", 5)) + rng.choice("KE")
        comparison = Comparison(ports, protocol, events="KEAn" if seed % 4 else some)
        steps = Scenario(seed, protocol, is_spread=False).steps
        comparison.check(steps, f"pytest tests/resp --seed {seed}")


def test_difference_is_found_and_shrunk(ports):
    steps = Scenario(0, 2, is_spread=False).steps
    steps.append(Step(0, words("SUBSTR missing 0 1")))
    with (
        redis_server("--rename-command", "SUBSTR", "") as other,
        pytest.raises(AssertionError, match=r"^\n  0> SUBSTR missing 0 1\ndiffers at SUBSTR"),
    ):
        Comparison(Ports(ports.redis, other), 2).check(steps)


def test_watch_notices_a_stream_that_came_and_was_renamed(ports):
    lines = ("WATCH {t}a", "XADD {t}a 1-0 f v", "RENAME {t}a {t}b", "MULTI", "EXEC")
    steps = [Step(int(at in (1, 2)), words(line), False) for at, line in enumerate(lines)]
    Comparison(ports, 2, True).check(steps)
