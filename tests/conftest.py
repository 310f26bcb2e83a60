"""Options of the whole test suite."""

import gc
import logging
import os
import signal
from collections.abc import Iterator
from secrets import randbits
from typing import cast

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

from tests.support.claims import check_inserts
from tests.support.old_release import (
    before_members,
    before_runs,
    old_release,
    release_0_12,
    release_0_17,
)

__all__ = ["before_members", "before_runs", "old_release", "release_0_12", "release_0_17"]

pytest_plugins = ["tests.support.brief_output", "tests.support.selection"]

# With --long: fresh examples, also where CI is set and Hypothesis would try the same every time.
# However long one takes: nothing is timed in a test, and a machine may stand still for seconds.
settings.register_profile(
    "long",
    parent=settings.get_profile("default"),
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.register_profile(
    "flo", parent=settings.get_profile("long"), max_examples=25, derandomize=True
)
settings.load_profile("flo")
# What `make unit` has time for.
settings.register_profile("quick", parent=settings.get_profile("flo"), max_examples=10)

# Child processes buffer their output, as they do for users.
os.environ.pop("PYTHONUNBUFFERED", None)

# A shell starts what it runs in the background with Ctrl-C ignored, which programs inherit.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("simulation")
    group.addoption(
        "--seeds",
        type=int,
        default=None,
        metavar="N",
        help="how many fresh seeds to simulate (default: 30 with --long, else none)",
    )
    group.addoption(
        "--seed", type=int, default=None, metavar="N", help="simulate just this seed, again"
    )
    parser.addoption(
        "--minutes", type=float, default=15, metavar="N", help="how long the long chaos run lasts"
    )
    parser.addoption("--long", action="store_true", help="also run the tests marked long")


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("--long") and not config.getoption("--hypothesis-profile"):
        settings.load_profile("long")
    if config.getoption("--tier"):
        # Hypothesis also draws the constants of all imported modules, so a test's examples would
        # depend on the tests that ran before it. It has no setting for this.
        patch, none = pytest.MonkeyPatch(), providers._local_constants
        patch.setattr(providers, "_get_local_constants", lambda: none)
        config.add_cleanup(patch.undo)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if config.getoption("--long"):
        return
    skip = pytest.mark.skip(reason="takes long: run with --long")
    for item in items:
        if item.get_closest_marker("long") is not None:
            item.add_marker(skip)


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Keeps the garbage collector from walking through all tests, now and while leases run out."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.set_threshold(20_000)
        gc.enable()


@pytest.fixture(autouse=True, scope="module")
def collected_garbage():
    """An unclosed socket or coroutine warns when it is collected, which fails the current test.
    Collecting after each file makes that a test of the file that has left it."""
    yield
    gc.collect()
    gc.freeze()


@pytest.fixture
def only_seed(request: pytest.FixtureRequest) -> int | None:
    """The one seed to simulate, if the command line names one."""
    seed: int | None = request.config.getoption("--seed")
    return seed


@pytest.fixture
def fresh_or_named_seed(request: pytest.FixtureRequest, only_seed: int | None) -> int:
    """That of `--seed`, or a fresh one with `--long`. Without either the test is skipped."""
    if only_seed is not None:
        return only_seed
    if not request.config.getoption("--long"):
        pytest.skip("runs with --seed or --long")
    return randbits(48)


@pytest.fixture
def minutes(request: pytest.FixtureRequest) -> float:
    """How long a long run lasts."""
    return float(cast("float", request.config.getoption("--minutes")))


@pytest.fixture(autouse=True, scope="module")
def checked_inserts() -> Iterator[None]:
    """See `check_inserts`."""
    with pytest.MonkeyPatch.context() as patch:
        check_inserts(patch)
        yield


@pytest.fixture(autouse=True)
def log_levels() -> Iterator[None]:
    """A client with `debug=True` shows its log for good; the next test shall not see it."""
    logger = logging.getLogger("flo")
    level, handlers = logger.level, list(logger.handlers)
    yield
    logger.setLevel(level)
    logger.handlers[:] = handlers


@pytest.fixture(autouse=True)
def signal_handlers():
    """`flo worker` lets Ctrl-C end its process. After a test that calls it directly, the next one
    that sends Ctrl-C would end pytest."""
    before = {each: signal.getsignal(each) for each in (signal.SIGINT, signal.SIGTERM)}
    yield
    for number, handler in before.items():
        if signal.getsignal(number) is not handler:
            signal.signal(number, handler)
