"""APScheduler, with its jobs in a RedisJobStore."""

from datetime import UTC, datetime, timedelta

from apscheduler.events import EVENT_JOB_EXECUTED
from apscheduler.jobstores.redis import RedisJobStore
from apscheduler.schedulers.background import BackgroundScheduler
from programs.redis_apps.common import HOST, PATIENT, PORTS, accepted, eventually, is_done, run

STEP = timedelta(seconds=0.25)
RUNS = 3

scheduler = BackgroundScheduler(
    jobstores={"default": RedisJobStore(host=HOST, port=PORTS[0], **PATIENT)},
    # By default it skips a run that is more than a second late.
    job_defaults={"misfire_grace_time": None, "coalesce": False, "max_instances": RUNS},
    timezone=UTC,
)
# Only the event tells for which time a job ran.
scheduler.add_listener(
    lambda event: run(f"{event.job_id}@{event.scheduled_run_time.isoformat()}"), EVENT_JOB_EXECUTED
)
scheduler.start()


def nothing():
    pass


def interval(job):
    times = [datetime.now(UTC) + STEP]
    times += [times[0] + n * STEP for n in range(1, RUNS)]
    scheduler.add_job(
        nothing,
        "interval",
        id=job,
        seconds=STEP.total_seconds(),
        next_run_time=times[0],
        end_date=times[-1] + STEP / 2,
    )
    runs = [f"{job}@{each.isoformat()}" for each in times]
    accepted(*runs)
    eventually(lambda: all(map(is_done, runs)))


def left():
    return len(scheduler.get_jobs())


ROUNDS = {"apscheduler": interval}
