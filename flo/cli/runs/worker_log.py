"""The log of `flo worker` and of its processes."""

import io
import json
import logging
import sys
from contextlib import suppress

from flo._util.display import EscapingFormatter


def open_log(output_format: str, level: str) -> None:
    """Leaves the log alone if the app's module has configured it."""
    handler = logging.StreamHandler()
    text = EscapingFormatter("%(asctime)s %(levelname)s %(name)s: %(message)s")
    handler.setFormatter(_JsonLogFormatter() if output_format == "json" else text)
    logging.basicConfig(level=level.upper(), handlers=[handler])
    if level == "info" and handler in logging.root.handlers:
        # At this level the client tells of every try to connect.
        logging.getLogger("flo").setLevel(logging.WARNING)
        logging.getLogger("flo.worker").setLevel(logging.INFO)
    if isinstance(sys.stdout, io.TextIOWrapper):
        # What functions print reaches a pipe in step with the log.
        with suppress(OSError):  # It flushes what the app's module has printed.
            sys.stdout.reconfigure(line_buffering=True)


class _JsonLogFormatter(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        fields = {
            "at_ms": int(record.created * 1000),
            "level": record.levelname.lower(),
            "logger": record.name,
            "message": record.getMessage(),
            "traceback": self.formatException(record.exc_info) if record.exc_info else None,
        }
        return json.dumps(fields)
