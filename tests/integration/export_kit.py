"""Runs `flo export` and `flo import`, and reads their files."""

import json

from redis import Redis


def connect(cluster):
    return Redis.from_url(f"redis://{cluster.endpoints}", protocol=2, socket_timeout=60)


def flo(release, cluster, *arguments, given=""):
    return release.flo(*arguments, "--host", cluster.endpoints, given=given)


def objects_of(ran):
    """Without what an import changes."""
    assert ran.returncode == 0, ran.stderr
    found = [json.loads(line) for line in ran.stdout.splitlines()[1:-1]]
    for each in found:
        each.pop("version" if each["type"] == "key" else "seq", None)
    return found
