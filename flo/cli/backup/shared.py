"""What the commands of backups share: `--at`, progress in bytes, and the words for failures."""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, time, timedelta
from pathlib import Path
from typing import NoReturn, TypeVar

import click

from flo._backup.files import BackupError, DamagedError
from flo._util.durations import amount_of
from flo.cli.common import output
from flo.cli.common.own_packages import claim_server
from flo.cli.common.progress import Progress
from flo.cli.common.settings import Settings
from flo.cli.common.terminal import echo

_C = TypeVar("_C", bound=Callable[..., object])
_MIB = 1 << 20
_DAYS_BACK = {"": 0, "today": 0, "yesterday": 1}
_OF_DAY = re.compile(r"(today|yesterday|) *(\d\d?):(\d\d(?::\d\d)?)")
_SHOWN = re.compile(r"(.*:\d\d) +([A-Za-z]{1,6}|[+-]\d\d(?:\d\d)?)(?: +\(.*\))?")
"""As `moment` prints it."""
_WHOLE_SECOND = re.compile(r"[^.,]*[^0-9+-]\d\d?:\d\d:\d\d[^.,]*")
_YEARS = range(1971, 9000)

DIRECTORY = click.Path(path_type=Path, file_okay=False)


def parse_time(text: str, now: datetime) -> int:
    """Unix milliseconds. A time without a zone is local, like `now`. One that ends with seconds
    means the end of that second, as the times of restore points are shown without their
    milliseconds. Raises ValueError."""
    text, zone = text.strip(), ""
    if text.endswith("ago"):
        length = text.removesuffix("ago").strip()
        ms = amount_of(length) if length[-1:].isalpha() else None
        if ms is None or not 0 <= ms < now.timestamp() * 1000:
            raise ValueError(text)
        return round(now.timestamp() * 1000 - ms)
    if shown := _SHOWN.fullmatch(text):
        text, zone = shown[1], shown[2].upper()
    if of_day := _OF_DAY.fullmatch(text.lower()):
        day = now.date() - timedelta(days=_DAYS_BACK[of_day[1]])
        found = datetime.combine(day, time.fromisoformat(f"{of_day[2]:0>2}:{of_day[3]}"))
    else:
        found = datetime.fromisoformat(text)
    if found.year not in _YEARS or (zone and found.tzinfo):
        raise ValueError(text)
    at_ms = round((found if found.tzinfo else _placed(found, zone)).timestamp() * 1000)
    return at_ms + 999 * bool(_WHOLE_SECOND.fullmatch(f" {text}"))


def _placed(naive: datetime, zone: str) -> datetime:
    """Where the clocks are put back, the first of the two times, unless the zone's name tells the
    second. Raises ValueError, also for a time that the clocks skip."""
    if zone in ("UTC", "GMT", "Z"):
        return naive.replace(tzinfo=UTC)
    if zone.startswith(("+", "-")):
        return datetime.fromisoformat(naive.isoformat() + zone)
    for fold in (0, 1):
        local = naive.replace(fold=fold).astimezone()
        if local.replace(tzinfo=None) == naive and zone in ("", str(local.tzname()).upper()):
            return local
    raise ValueError(zone)


def _read_time(_ctx: click.Context, _param: click.Parameter, value: str | None) -> int | None:
    try:
        return None if value is None else parse_time(value, datetime.now().astimezone())
    except ValueError:
        raise click.BadParameter(
            f"{value!r} is not a valid time: use a form such as '2026-03-01 14:05', "
            "2026-03-01T13:05:00Z, 'yesterday 14:05' or '2h ago'"
        ) from None


def at_option(command: _C) -> _C:
    return click.option(
        "--at",
        metavar="TIME",
        callback=_read_time,
        help="Use the last restore point at or before this time, such as '2026-03-01 14:05', "
        "'yesterday 14:05' or '2h ago'. Local time unless it includes a time zone. [the "
        "newest]",
    )(command)


class ProgressMeter:
    """Shows the bytes that are done until its block ends; `advance` counts them."""

    def __init__(self, what: str, total: int = 0) -> None:
        self._what = what
        self._progress: Progress | None = Progress(what, things="MiB")
        self._of = f" of {total // _MIB:,}" * (total >= _MIB)
        self.nbytes = 0

    def __enter__(self) -> "ProgressMeter":
        return self

    def __exit__(self, *_: object) -> None:
        self.clear()

    def advance(self, count: int) -> None:
        self.nbytes += count
        self._progress = self._progress or Progress(self._what, things="MiB")
        self._progress.add(self.nbytes // _MIB - self._progress.count, self._of)

    def restart(self) -> None:
        """The pause until the next `advance` does not count as work that takes long."""
        self.clear()
        self._progress, self.nbytes = None, 0

    def clear(self) -> None:
        if self._progress is not None:
            self._progress.clear()


def warn(message: str) -> None:
    echo(f"flo: {message}", err=True)


def has_server() -> bool:
    """Whether states can be read on this machine; warns if not."""
    try:
        claim_server()
    except ImportError as error:
        warn(f"only the digests of the files are verified. For a trial restore, {error}")
        return False
    return True


def fail(settings: Settings, code: str, message: str, exit_code: int) -> NoReturn:
    if settings.output_format == "json":
        output.print_error_fields(code, message)
    else:
        warn(message)
    raise SystemExit(exit_code)


@contextmanager
def failures(settings: Settings, written: Path, *, advice: str = "") -> Iterator[None]:
    """Turns errors into one line and an exit code. `written` is where the block writes; `advice`
    follows the name of a damaged file."""
    try:
        yield
    except DamagedError as error:
        fail(settings, "BACKUP_DAMAGED", f"{error}{advice and f'. {advice}'}", output.EXIT_NO)
    except BackupError as error:
        fail(settings, "BACKUP_REFUSED", str(error), output.EXIT_NO)
    except BrokenPipeError:
        raise
    except OSError as error:
        message = f"cannot write {error.filename or written}: {error.strerror or error}"
        fail(settings, "WRITE_FAILED", message, output.EXIT_FAILED)
    except KeyboardInterrupt:
        raise SystemExit(output.EXIT_INTERRUPTED) from None
