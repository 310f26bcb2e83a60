"""Keeps all of `redis_libraries` working at once. Arguments: a port, and a prefix for keys.

Each line of input is a command, which is answered with a line of JSON, by library:

    start   begins or resumes the work; the errors so far
    work    waits for some more acknowledged rounds; the errors so far
    stop    ends the work; the errors so far
    check   the acknowledged rounds whose effect is missing
    clear   removes the data; the rounds whose effect is still there
"""

import itertools
import json
import logging
import sys
import threading
import time
import traceback
from collections import defaultdict

from programs.redis_libraries import libraries

ROUNDS = 2
PAUSE_S = 0.1
PATIENCE_S = 60

errors = defaultdict(list)
checks = defaultdict(dict)
numbers = defaultdict(itertools.count)
ending = threading.Event()


def failed(name, error):
    text = str(error) or traceback.extract_tb(error.__traceback__)[-1].line
    errors[name].append(f"{type(error).__name__}: {text}")


def work(name, library):
    for n in numbers[name]:
        try:
            checks[name][n] = library.write(n)
        except Exception as error:
            failed(name, error)
        if ending.wait(PAUSE_S):
            return


def progress(names):
    deadline = time.monotonic() + PATIENCE_S
    for name, goal in [(name, len(checks[name]) + ROUNDS) for name in names]:
        while len(checks[name]) < goal:
            assert time.monotonic() < deadline, f"{name} is stuck: {set(errors[name])}"
            time.sleep(0.01)


def main():
    # Nobody reads standard error meanwhile, and the tracebacks of lost connections would fill it.
    logging.disable()
    working = libraries(int(sys.argv[1]), sys.argv[2], failed)
    threads = []
    for command in map(str.strip, sys.stdin):
        if command == "start":
            ending.clear()
            for each in working.items():
                threads.append(threading.Thread(target=work, args=each, daemon=True))
                threads[-1].start()
        elif command == "work":
            progress(working)
        elif command == "stop":
            ending.set()
            for thread in threads:
                thread.join()
        answer = {}
        for name, library in working.items():
            if command == "check":
                answer[name] = [n for n, check in checks[name].items() if not check()]
            elif command == "clear":
                library.clear()
                answer[name] = [n for n, check in checks[name].items() if check()]
            else:
                answer[name] = sorted(set(errors[name]))
        print(json.dumps(answer), flush=True)


if __name__ == "__main__":
    main()
