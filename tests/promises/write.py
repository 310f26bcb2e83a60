"""`python -m tests.promises.write COMMIT` writes what the release of that commit promises."""

import json
import os
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import cast

from tests.promises.compare import Listing
from tests.promises.snippets import INDEXES, index_of
from tests.support.old_release import ROOT, MixedCluster, unpack

FOLDER = Path(__file__).parent
LISTS = FOLDER / "lists"
_PATIENCE_S = 120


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


def _write(commit: str) -> None:
    with TemporaryDirectory(prefix="flo-list-") as directory:
        release = unpack(commit, Path(directory) / "release")
        (INDEXES / f"{commit}.json").write_text(as_text(index_of(release.source)))
        nodes = {1: release, 2: release, 3: release}
        with MixedCluster(nodes, Path(directory)) as cluster:
            found = listed(release.source, cluster.endpoints)
    (LISTS / f"{commit}.json").write_text(as_text(found))


if __name__ == "__main__":
    os.chdir(ROOT)
    _write(sys.argv[1])
