"""The folder of a run. Only what the run has made is ever moved or deleted."""

import shlex
import shutil
import sys
from itertools import count
from pathlib import Path

from bench.chaos import report
from bench.chaos.result import ChaosResult

REPEAT_FILE = "repeat.sh"
_REPEAT = """\
#!/bin/sh
# The same faults in the same order. Their timing differs, so a failure may take several attempts.
set -- {arguments} "$@"
python={python}
if [ -x "$python" ]; then exec "$python" -P -m flo "$@"; fi
exec flo "$@"
"""


def claim(given: Path | None, seed: int) -> Path:
    """A new or empty directory, as an absolute path. Raises OSError."""
    if given is not None:
        given.mkdir(parents=True, exist_ok=True)
        if any(given.iterdir()):
            raise FileExistsError(0, "the folder is not empty", str(given))
        return given.absolute()
    tries = count(2)
    folder = Path(f"flo-chaos-{seed}")
    while True:
        try:
            folder.mkdir()
        except FileExistsError:
            folder = Path(f"flo-chaos-{seed}-{next(tries)}")
        else:
            return folder.absolute()


def leave(result: ChaosResult, folder: Path, work: Path, *, keep: bool) -> None:
    """Writes the report. `work`, the cluster's directory in the folder, is emptied into the folder
    or deleted. Raises OSError."""
    if not keep:
        # First, as it frees the space that the report may need.
        shutil.rmtree(work)
        report.write(result, folder)
        return
    for check in result.checks:
        check.detail = check.detail.replace(str(work), str(folder))
    for each in list(work.iterdir()):
        if not (folder / each.name).exists():
            each.rename(folder / each.name)
    if not any(work.iterdir()):
        work.rmdir()
    report.write(result, folder)
    arguments = result.command.removeprefix("flo ")
    script = folder / REPEAT_FILE
    script.write_text(
        _REPEAT.format(arguments=arguments, python=shlex.quote(sys.executable)),
        errors="surrogateescape",
    )
    script.chmod(0o755)
