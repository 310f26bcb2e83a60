"""What a client reads about schedules."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class ScheduleInfo:
    """The schedule of a function or workflow. Times are unix milliseconds."""

    function: str
    """That of a workflow is `@workflow/<name>`."""
    cron: str | None
    interval_ms: int | None
    timezone: str
    max_concurrent: int
    """0 for no limit."""
    paused: bool
    next_ms: int | None
    """The next scheduled time; None while it is paused."""
    last_ms: int | None
    """The latest scheduled time that started a run."""
    last_run: str | None
    """The id of that run."""
    skipped: int
    """Scheduled times skipped because of `max_concurrent`, `overlap=False` or `coalesce=True`."""
