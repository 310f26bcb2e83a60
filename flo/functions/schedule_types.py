"""What a client reads about schedules."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class ScheduleInfo:
    """The schedule of a function or workflow. Times are unix milliseconds."""

    function: str
    """The function's name, or `@workflow/<name>` for a workflow."""
    cron: str | None
    interval_ms: int | None
    timezone: str
    max_concurrent: int
    """The maximum number of concurrent scheduled runs; 0 means no limit."""
    paused: bool
    next_ms: int | None
    """The next scheduled time; None while it is paused."""
    last_ms: int | None
    """The latest scheduled time that started a run."""
    last_run: str | None
    """The id of the latest run that the schedule started."""
    skipped: int
    """Scheduled times skipped because of `max_concurrent`, `overlap=False` or `coalesce=True`."""
    name: str | None = None
    """The name given to `schedules.set`; None if the function or workflow declares the schedule."""
    tags: tuple[str, ...] = ()
    """The tags of the runs that it starts."""
