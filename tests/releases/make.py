"""Makes the data directories of a release, with its own code: see README.md beside this."""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).parents[2]


def main(release: str, commit: str) -> None:
    """Runs `record` with the packages of a commit in the place of the present ones."""
    if any((ROOT / "tests" / "releases" / release).glob("*.jsonl")):
        sys.exit(f"{release} has stored data already, which is never made anew")
    with tempfile.TemporaryDirectory(prefix="flo-release-") as code:
        archive = ["git", "archive", commit, "flo", "cluster", "bench"]
        packed = subprocess.run(archive, cwd=ROOT, stdout=subprocess.PIPE, check=True)
        subprocess.run(["tar", "-x", "-C", code], input=packed.stdout, check=True)
        Path(code, "releases").symlink_to(ROOT / "tests" / "releases")
        subprocess.run(
            [sys.executable, "-m", "tests.releases.record", release],
            cwd=code,
            env={**os.environ, "PYTHONPATH": f"{code}:{ROOT}"},
            check=True,
        )


if __name__ == "__main__":
    main(*sys.argv[1:])
