"""Celery as `celeryconfig.py` in the working directory configures it: "add" or "work".

`sidekiq_recipe_program.rb` does the same. See `program.py` for the files.
"""

import json
import sys
import time
import traceback
from base64 import b64decode
from importlib import import_module
from pathlib import Path
from typing import Any

from bench.libraries import program

_JOB_S = 0.005
_RETRY_S = 0.1
_SOONER = {
    "visibility_timeout": 20,
    "unacked_restore_interval": 2,
    "unacked_restore_throttle": 1,
    "unacked_mutex_expire": 10,
}
"""By default Celery redelivers an unacknowledged task after an hour."""


def _run(job: int) -> None:
    while job >= Path("released").stat().st_size:
        time.sleep(_JOB_S)
    time.sleep(_JOB_S)
    program.record("done", job)


def _record_replies() -> None:
    """Notes each job as soon as redis-py has read it."""
    client: Any = import_module("redis").Redis
    parse = client.parse_response

    def parse_and_record(self: object, connection: object, name: str, **options: object) -> object:
        reply = parse(self, connection, name, **options)
        if name == "BRPOP" and reply:
            arguments = json.loads(b64decode(json.loads(reply[1])["body"]))[0]
            program.record("received", arguments[0])
        return reply

    client.parse_response = parse_and_record


def main(role: str) -> None:
    sys.path.append(str(Path.cwd()))
    app = import_module("celery").Celery()
    app.config_from_object("celeryconfig")
    app.conf.broker_transport_options |= _SOONER
    task = app.task(_run, name="run", lazy=False, ignore_result=True)
    if role == "work":
        _record_replies()
        app.worker_main(["worker", "--hostname", program.worker_name(), "--concurrency", "2"])
        return
    job = 0
    while True:
        while job >= Path("allowed").stat().st_size:
            time.sleep(_RETRY_S)
        try:
            task.delay(job)
        except Exception:  # They come from three libraries.
            traceback.print_exc()
            time.sleep(_RETRY_S)
        else:
            program.record("accepted", job)
            job += 1


if __name__ == "__main__":
    main(sys.argv[1])
