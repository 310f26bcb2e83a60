"""Keeps the applications that the arguments name at work, with workers that it supervises.

Each line of input is a command, which is answered with an empty line when it is done:

    restart   stops all workers in their regular way; they are then started again
    stop      finishes the current rounds, and begins no more
    drain     waits until no broker has a message left that it could deliver again

At the end of input it ends with all its workers.
"""

import itertools
import os
import signal
import subprocess
import sys
import threading
import time
import traceback
from importlib import import_module

from programs.redis_apps.common import PORTS, RECORDS, URLS, eventually, record

PAUSE_S = 0.25

stopping = threading.Event()
workers = set()


def work(name, one_round):
    for n in itertools.count():
        try:
            one_round(f"{name}/{n}")
        except Exception as error:
            traceback.print_exc()
            what = "wrong" if isinstance(error, AssertionError) else "error"
            text = str(error) or traceback.extract_tb(error.__traceback__)[-1].line
            record(name, what, f"{type(error).__name__}: {text}")
        else:
            record(name, "round")
        if stopping.wait(PAUSE_S):
            return


def supervise(name, arguments, index):
    filled = [each.format(index=index, url=URLS[index]) for each in arguments]
    command = [sys.executable, "-S", "-P", *filled]
    environment = os.environ | {"APP_PORTS": str(PORTS[index])}
    with (RECORDS / f"{name}.log").open("ab") as log:
        while True:
            worker = subprocess.Popen(
                command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
            workers.add(worker)
            worker.wait()
            if worker in workers:
                workers.remove(worker)
                record(name, "error", "a worker exited")
            time.sleep(PAUSE_S)


def restart_workers():
    old = list(workers)
    workers.difference_update(old)
    for worker in old:
        worker.terminate()
    for worker in old:
        worker.wait()


def started(function, *arguments):
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


def main():
    apps = [import_module(f"programs.redis_apps.with_{name}") for name in sys.argv[1:]]
    for app in apps:
        for name, arguments in getattr(app, "WORKERS", {}).items():
            for index in range(len(PORTS)):
                started(supervise, name, arguments, index)
    rounds = {name: each for app in apps for name, each in app.ROUNDS.items()}
    threads = [started(work, *each) for each in rounds.items()]
    print(*rounds, flush=True)
    for command in map(str.strip, sys.stdin):
        if command == "restart":
            restart_workers()
        elif command == "stop":
            stopping.set()
            for thread in threads:
                thread.join()
        elif command == "drain":
            for app in apps:
                if hasattr(app, "left"):
                    eventually(lambda app=app: not app.left())
        print(flush=True)


if __name__ == "__main__":
    assert os.getpgrp() == os.getpid(), "it needs a process group of its own"
    # The tracebacks of lost connections are kept beside the workers' logs.
    os.dup2(os.open(RECORDS / "main.log", os.O_WRONLY | os.O_CREAT | os.O_APPEND), 2)
    try:
        main()
    except Exception:
        traceback.print_exc()
    finally:
        os.killpg(0, signal.SIGKILL)
