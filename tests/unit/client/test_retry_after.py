"""The times that `RetryAfterError` reads, and what `flo.testing` makes of them."""

from datetime import UTC, datetime, timedelta

import pytest

import flo.testing
from flo import App, Context, RetryAfterError, RunFailedError, ValidationError
from flo._worker.handler import retry_delay_ms

MONTH_MS = 31 * 86_400_000


@pytest.mark.parametrize(
    ("after", "ms"),
    [
        (30, 30_000),
        (0.0001, 1),
        ("1m30s", 90_000),
        (timedelta(hours=1), 3_600_000),
        (datetime(1970, 1, 1, 0, 1, tzinfo=UTC), 50_000),
        (" 120 ", 120_000),
        ("Thu, 01 Jan 1970 00:01:00 GMT", 50_000),
        ("Thursday, 01-Jan-70 00:01:00 GMT", 50_000),
        ("Thu Jan  1 00:01:00 1970", 50_000),
        *[(each, MONTH_MS) for each in (10**400, "9" * 400, float("inf"), timedelta.max)],
        (datetime.max.replace(tzinfo=UTC), MONTH_MS),
        *[(each, None) for each in (None, "", "soon", "nan", "0", -1, -(10**400))],
        ("Thu, 01 Jan 1970 00:00:01 GMT", None),
        ("Thu, 01 Jan 99999999999 00:00:01 GMT", None),
    ],
    ids=lambda value: str(value)[:40],
)
def test_the_delay_that_a_value_asks_for(after, ms):
    assert retry_delay_ms(RetryAfterError(after), 10_000) == ms


@pytest.mark.parametrize("after", [datetime(2030, 1, 1), b"30", True, float("nan"), [30]])
def test_a_mistake_of_the_program_is_refused(after):
    with pytest.raises(ValidationError, match="expected seconds"):
        RetryAfterError(after)


def test_the_message_says_what_was_understood():
    assert str(RetryAfterError("2m", "busy")) == "busy (retry after 120 s)"
    assert str(RetryAfterError("soon")) == "retry after the backoff, as 'soon' is no time"


def test_a_group_waits_for_its_longest_time():
    inner = ExceptionGroup("", [RetryAfterError(9), OSError()])
    assert retry_delay_ms(ExceptionGroup("", [RetryAfterError(2), inner]), 0) == 9000
    assert retry_delay_ms(ExceptionGroup("", [OSError()]), 0) is None


@pytest.mark.parametrize("kind", ["step", "call"])
def test_in_memory_the_time_passes_and_attempts_count(kind):
    app, refusals = App(edition=2), []

    @app.function(attempts=3, backoff=1)
    def ask() -> None:
        if refusals:
            raise refusals.pop()

    @app.function(attempts=3, backoff=1)
    async def wait(ctx: Context) -> float:
        before = ctx.now()
        await (ctx.call(ask) if kind == "call" else ctx.step(ask))
        return (ctx.now() - before).total_seconds()

    refusals += [RetryAfterError("2h")] * 2
    assert flo.testing.run(wait) == 4 * 3600
    refusals += [RetryAfterError("2h")] * 3
    with pytest.raises(RunFailedError, match="RetryAfterError: retry after 7200 s"):
        flo.testing.run(wait)
