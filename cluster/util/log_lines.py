"""The log of a node that runs as a process of its own: lines of text or JSON on stderr."""

import json
import logging
import sys
import time

from flo._util.display import EscapingFormatter

_TIME = "%Y-%m-%dT%H:%M:%S"
_VERBOSE = ("flo.gateway", "flo.snapshot")
"""These have a line for each client and each snapshot, which only the level debug shows."""


class _LineHandler(logging.StreamHandler):  # type: ignore[type-arg]  # the class takes none at run time
    """Loses lines that cannot be written, as on a full disk; the node continues."""

    def handleError(self, record: logging.LogRecord) -> None:
        if not isinstance(sys.exc_info()[1], OSError):
            super().handleError(record)


class _JsonLogFormatter(logging.Formatter):
    """One object on each line, also for a message or a traceback of several."""

    def __init__(self, member: int | None = None) -> None:
        super().__init__()
        self._constant = {} if member is None else {"member": member}

    def format(self, record: logging.LogRecord) -> str:
        line: dict[str, object] = {
            "time": f"{self.formatTime(record, _TIME)}.{int(record.msecs):03d}Z",
            "level": record.levelname.lower(),
            "logger": record.name,
            **self._constant,
            "message": record.getMessage(),
            **getattr(record, "fields", {}),
        }
        if record.exc_info:
            line["exception"] = self.formatException(record.exc_info)
        return json.dumps(line)


def is_json() -> bool:
    """Whether everything on stderr should be a line of the log."""
    return any(
        isinstance(each.formatter, _JsonLogFormatter) for each in logging.getLogger().handlers
    )


def log_level() -> int:
    """The lowest level that this process logs."""
    return logging.getLogger("flo").getEffectiveLevel()


def log_to_stderr(
    *, level: int = logging.INFO, as_json: bool = False, member: int | None = None
) -> None:
    """Sets up logging, unless this process has done so itself. The members of a machine share
    stderr, so each line names its `member`."""
    root = logging.getLogger()
    if root.handlers:
        return
    name = "" if member is None else f"member {member}: "
    formatter: logging.Formatter = EscapingFormatter(
        f"%(asctime)s.%(msecs)03dZ %(levelname)s {name}%(message)s", _TIME
    )
    if as_json:
        formatter = _JsonLogFormatter(member)
        logging.captureWarnings(True)
    formatter.converter = time.gmtime
    handler = _LineHandler(sys.stderr)
    handler.setFormatter(formatter)
    root.addHandler(handler)
    handler.setLevel(level)
    # Libraries keep the root's level, and log only warnings and errors.
    for logger in ("flo", "cluster"):
        logging.getLogger(logger).setLevel(level)
    if level == logging.INFO:
        for logger in _VERBOSE:
            logging.getLogger(logger).setLevel(logging.WARNING)
    # The node's own client, which serves HTTP, would tell of connections that are none.
    logging.getLogger("flo").addFilter(lambda record: not hasattr(record, "flo_event"))
