"""`python -m tests.promises.write VERSION COMMIT` writes what that release promises."""

import asyncio
import json
import os
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import cast

from bench.harness.cluster_view import wait_until_settled
from tests.promises.compare import Listing
from tests.promises.snippets import INDEXES, index_of
from tests.support.old_release import PINNED, ROOT, MixedCluster, unpack, version_key

FOLDER = Path(__file__).parent
LISTS = FOLDER / "lists"
_PATIENCE_S = 240


def listed(packages: Path, endpoints: str) -> Listing:
    """The list of the release in a directory; commands are tried on a cluster."""
    done = subprocess.run(
        [sys.executable, "-m", "public", endpoints],
        stdout=subprocess.PIPE,
        env={**os.environ, "PYTHONPATH": f"{packages}:{FOLDER}", "PYTHONSAFEPATH": "1"},
        timeout=_PATIENCE_S,
        check=True,
    )
    return cast("Listing", json.loads(done.stdout))


def as_text(listing: Listing) -> str:
    """JSON with a line for each entry, which is what changes and what people look for."""
    sections: list[str] = []
    for section, entries in listing.items():
        lines = [f"    {json.dumps(name)}: {json.dumps(entries[name])}" for name in entries]
        sections.append(f"  {json.dumps(section)}: {{\n" + ",\n".join(lines) + "\n  }")
    return "{\n" + ",\n".join(sections) + "\n}\n"


def _write(version: str, revision: str) -> None:
    git = ["git", "rev-parse", "--verify", f"{revision}^{{commit}}"]
    commit = subprocess.check_output(git, text=True).strip()
    name = f"{commit[:7]}.json"
    if version in PINNED or (LISTS / name).exists():
        sys.exit(f"{version} or {commit[:7]} has a list already, and lists are never rewritten")
    pinned = sorted([*PINNED.items(), (version, commit)], key=lambda row: version_key(row[0]))
    with TemporaryDirectory(prefix="flo-list-") as directory:
        release = unpack(commit, Path(directory) / "release")
        index = index_of(release.source)
        nodes = {1: release, 2: release, 3: release}
        with MixedCluster(nodes, Path(directory)) as cluster:
            asyncio.run(wait_until_settled(cluster))
            found = listed(release.source, cluster.endpoints)
    (INDEXES / name).write_text(as_text(index))
    (LISTS / name).write_text(as_text(found))
    (FOLDER / "releases.json").write_text(json.dumps(dict(reversed(pinned)), indent=2) + "\n")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    os.chdir(ROOT)
    _write(*sys.argv[1:])
