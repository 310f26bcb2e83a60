"""Typed jobs that share their queues with Flowli, a JavaScript library.
See docs/compatibility/flowli.md.

A call goes from `_bound` or `_runner` to `_drivers`, which runs the transactions of `_transitions`
through one of `_transports`. `flo.jobs.web` has the helpers for web frameworks.
"""

from flo.jobs._bound import BoundJob, SyncBoundJob
from flo.jobs._drivers import Driver, flo_driver, redis_driver
from flo.jobs._errors import (
    FlowliDefinitionError,
    FlowliDriverError,
    FlowliError,
    FlowliSchedulingError,
    FlowliStrategyError,
    FlowliValidationError,
    Issue,
)
from flo.jobs._inspector import Inspector, SyncInspector
from flo.jobs._job import Job, JobFactory, job
from flo.jobs._options import Backoff, Defaults
from flo.jobs._records import (
    AcquiredJob,
    JobError,
    JobReceipt,
    JobRecord,
    JobState,
    QueueCounts,
    ScheduleReceipt,
    ScheduleRecord,
)
from flo.jobs._runner import Hooks, Runner, create_runner
from flo.jobs._runtime import Runtime, SyncRuntime, define_jobs

__all__ = [
    "AcquiredJob",
    "Backoff",
    "BoundJob",
    "Defaults",
    "Driver",
    "FlowliDefinitionError",
    "FlowliDriverError",
    "FlowliError",
    "FlowliSchedulingError",
    "FlowliStrategyError",
    "FlowliValidationError",
    "Hooks",
    "Inspector",
    "Issue",
    "Job",
    "JobError",
    "JobFactory",
    "JobReceipt",
    "JobRecord",
    "JobState",
    "QueueCounts",
    "Runner",
    "Runtime",
    "ScheduleReceipt",
    "ScheduleRecord",
    "SyncBoundJob",
    "SyncInspector",
    "SyncRuntime",
    "create_runner",
    "define_jobs",
    "flo_driver",
    "job",
    "redis_driver",
]
