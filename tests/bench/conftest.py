"""What all tests of the benchmarks share."""

import pytest

from bench.harness import calibration


@pytest.fixture(autouse=True, scope="module")
def checked_inserts() -> None:
    """Not here, where operations are counted: the check makes some of its own."""


@pytest.fixture(autouse=True)
def short_calibration(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """The calibration before and after each sample would take most of the time of these tests."""
    if request.path.name != "test_calibration.py":
        monkeypatch.setattr(calibration, "_RECORDS", 160)
