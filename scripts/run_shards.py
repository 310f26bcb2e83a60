"""`make test-all`: runs the shards of the tests on both builds, and resumes where it stopped.

A shard that has passed is not run again until a file, the seed or pytest's arguments change.
"""

import argparse
import hashlib
import json
import shlex
import subprocess
import sys
import time
from dataclasses import asdict, dataclass, field
from pathlib import Path
from secrets import randbits

from tests.support.shards import INTERPRETED_ONLY, SHARDS

STATE = Path(".apart/test-all.json")
TARGETS = {"interpreted": "pytest", "compiled": "compiled-pytest"}


@dataclass
class Progress:
    fingerprint: str
    seed: int
    passed: list[str] = field(default_factory=list)

    @classmethod
    def resume(cls, fingerprint: str, seed: int | None) -> "Progress":
        try:
            stored = cls(**json.loads(STATE.read_text()))
        except (FileNotFoundError, TypeError, ValueError):
            stored = None
        if stored and stored.fingerprint == fingerprint and seed in (None, stored.seed):
            return stored
        return cls(fingerprint, randbits(32) if seed is None else seed)

    def store(self) -> None:
        STATE.parent.mkdir(exist_ok=True)
        STATE.write_text(json.dumps(asdict(self)))


def fingerprint_of(arguments: list[str]) -> str:
    """A digest of pytest's arguments, the Python, and every file that git does not ignore."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    try:
        names = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    except (OSError, subprocess.CalledProcessError):
        sys.exit("make test-all needs git and a clone of the repository; make test needs neither")
    digest = hashlib.sha256(repr((arguments, sys.version)).encode())
    for path in sorted(map(Path, names.split("\0"))):
        if path.is_file():
            digest.update(bytes(path) + hashlib.sha256(path.read_bytes()).digest())
    return digest.hexdigest()


def jobs_of(shards: list[str], build: str | None) -> list[tuple[str, str]]:
    return [
        (shard, each)
        for each in ([build] if build else TARGETS)
        for shard in shards or SHARDS
        if each == "interpreted" or shard not in INTERPRETED_ONLY
    ]


def run_jobs(jobs: list[tuple[str, str]], seed: int | None, arguments: list[str]) -> bool:
    """Runs them all, also after a failure. Returns whether all have passed."""
    progress, has_failed, lines = Progress.resume(fingerprint_of(arguments), seed), False, []
    progress.store()
    for number, (shard, build) in enumerate(jobs, 1):
        name = f"{shard}, {build}"
        if name in progress.passed:
            lines.append(f"{name:32} passed earlier; another SEED runs it again")
            continue
        print(f"\n== {number} of {len(jobs)}: {name}, seed {progress.seed}", flush=True)
        words = [f"--shard={shard}", f"--randomly-seed={progress.seed}", "--brief", *arguments]
        command = ["make", "--no-print-directory", TARGETS[build], f"ARGS={shlex.join(words)}"]
        begun = time.monotonic()
        if subprocess.run(command, check=False).returncode:
            has_failed = True
            result = f"FAILED: make test-all SHARDS={shard} BUILD={build} SEED={progress.seed}"
            if arguments:
                result += f" ARGS={shlex.quote(shlex.join(arguments))}"
        else:
            progress.passed.append(name)
            progress.store()
            result = "passed"
        lines.append(f"{name:32} {time.monotonic() - begun:4.0f} s  {result}")
    print("\n".join(["", f"== seed {progress.seed}", *lines]))
    return not has_failed


def main(words: list[str]) -> int:
    parser = argparse.ArgumentParser(description=__doc__, epilog="Arguments after -- go to pytest.")
    parser.add_argument("shards", nargs="*", help=f"default: {' '.join(SHARDS)}")
    parser.add_argument("--build", choices=TARGETS, help="default: both")
    parser.add_argument("--seed", type=int, help="of the order; default: a fresh one")
    parser.add_argument("--list", action="store_true", help="only print shards and builds, as JSON")
    end = words.index("--") if "--" in words else len(words)
    options = parser.parse_args(words[:end])
    if unknown := [each for each in options.shards if each not in SHARDS]:
        parser.error(f"no shard is named {unknown[0]!r}; the shards are: {' '.join(SHARDS)}")
    if not (jobs := jobs_of(options.shards, options.build)):
        parser.error(f"{options.shards[0]} has no tests of the compiled build; leave out BUILD")
    if options.list:
        print(json.dumps([{"shard": shard, "build": build} for shard, build in jobs]))
        return 0
    try:
        return 0 if run_jobs(jobs, options.seed, words[end + 1 :]) else 1
    except KeyboardInterrupt:
        print("\ninterrupted; the same command resumes with this shard")
        return 130


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
