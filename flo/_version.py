"""The version, defined in one place for the package and the command line.

It imports nothing from the package, so that `setup.py` can run it alone.
"""

import subprocess
from functools import cache
from pathlib import Path

__version__ = "0.20.0.dev0"

COMMIT_FILE = "COMMIT"
"""File next to this module in packages built from a checkout, with the commit."""
_COMMIT_CHARACTERS = 7
_GIT_TIMEOUT_S = 5


@cache
def full_version() -> str:
    """The version, and the commit if it is known: `0.2.0 (commit 5df20b3)`.

    In a checkout the first call runs git, so nodes call this before they serve.
    """
    commit = commit_of(Path(__file__).parent)
    return f"{__version__} (commit {commit})" if commit else __version__


def commit_of(package: Path) -> str | None:
    """The commit that this directory was built or checked out from."""
    try:
        return (package / COMMIT_FILE).read_text().strip()
    except OSError:
        return _checked_out_commit(package)


def _checked_out_commit(package: Path) -> str | None:
    repository = package.parent / ".git"
    if not repository.exists():
        return None
    # With an explicit --git-dir, the repository may belong to another user, and git searches no
    # parent directory. The second name fails if Flo was installed into the repository of another
    # project.
    try:
        ran = subprocess.run(
            ["git", f"--git-dir={repository}", "rev-parse", "HEAD", "HEAD:flo/client.py"],
            capture_output=True,
            text=True,
            check=True,
            timeout=_GIT_TIMEOUT_S,
        )
    except (OSError, subprocess.SubprocessError):
        return None
    return ran.stdout[:_COMMIT_CHARACTERS]
