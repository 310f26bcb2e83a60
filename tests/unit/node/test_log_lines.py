"""The log of a node process."""

import json
import re
import subprocess
import sys

import pytest

from tests.support.systems import linux_only

START = "import logging, sys; from cluster.util.log_lines import log_to_stderr; "
SAY = """
log_to_stderr()
logging.getLogger("flo.node").info("node %d has joined", 2)
logging.getLogger("flo.gateway").info("a client has gone")
"""


def _printed(script: str) -> str:
    """What a new process writes to stderr: here, pytest has set up logging."""
    command = [sys.executable, "-c", START + script]
    return subprocess.run(command, capture_output=True, text=True, check=True).stderr


def test_lines_have_time_and_level() -> None:
    time = r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z"
    assert re.fullmatch(rf"{time} INFO node 2 has joined\n", _printed(SAY))


@pytest.mark.parametrize(
    ("level", "expected"),
    [
        ("DEBUG", "raft:10 raft:30 gateway:10 gateway:30 asyncio:30"),
        ("WARNING", "raft:30 gateway:30 asyncio:30"),
        ("ERROR", ""),
    ],
)
def test_the_level_applies_to_all_loggers_but_no_library_logs_debug(level, expected):
    script = f"""
log_to_stderr(level=logging.{level})
for name in ("flo.raft", "flo.gateway", "asyncio"):
    for level in (logging.DEBUG, logging.WARNING):
        logging.getLogger(name).log(level, "%s:%d", name.removeprefix("flo."), level)
"""
    assert [line.split()[-1] for line in _printed(script).splitlines()] == expected.split()


def test_json_has_one_line_for_each_message() -> None:
    script = """
log_to_stderr(as_json=True)
logging.getLogger("flo.node").error("two\\nlines \\udcff", exc_info=ValueError("why"))
logging.getLogger("flo.node").warning("found", extra={"fields": {"code": "no_leader"}})
"""
    first, second = map(json.loads, _printed(script).splitlines())
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z", first.pop("time"))
    assert first == {
        "level": "error",
        "logger": "flo.node",
        "message": "two\nlines \udcff",
        "exception": "ValueError: why",
    }
    assert second["code"] == "no_leader"


def test_a_program_with_a_log_of_its_own_keeps_it() -> None:
    assert _printed("logging.basicConfig(level='ERROR')" + SAY) == ""


@linux_only
def test_a_line_that_cannot_be_written_is_lost() -> None:
    assert (
        _printed(
            "good, sys.stderr = sys.stderr, open('/dev/full', 'w')" + SAY + "sys.stderr = good"
        )
        == ""
    )
