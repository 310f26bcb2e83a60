"""`fill PORT` sends tasks until they are refused, and prints their number. `drain PORT` is a worker
that prints a line for each."""

import os
import sys

from celery import Celery

URL = f"redis://127.0.0.1:{sys.argv[2]}/0"
app = Celery("backlog", broker=URL, backend=URL)


@app.task(name="job")
def job(number, _padding):
    os.write(1, b"done %d\n" % number)


if sys.argv[1] == "fill":
    sent = 0
    try:
        while True:
            job.delay(sent, "x" * 100_000)
            sent += 1
    except Exception as error:
        if "too full" not in str(error):
            raise
    os.write(1, b"%d\n" % sent)
else:
    app.worker_main(["--quiet", "worker", "--pool=solo"])
