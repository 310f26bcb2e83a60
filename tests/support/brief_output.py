"""The pytest option `--brief`: progress in tenths, failures, and the slowest files."""

import time
from collections import Counter

import pytest

_SLOWEST = 8


def pytest_addoption(parser):
    parser.addoption("--brief", action="store_true", help="print nothing for a test that passes")


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config):
    if config.getoption("--brief") and not hasattr(config, "workerinput"):
        config.option.verbose = config.option.verbose or -1
        config.option.reportchars = "fE"
        config.pluginmanager.register(BriefOutput(config))


class BriefOutput:
    def __init__(self, config):
        self._config = config
        self._begun = time.monotonic()
        self._seconds = Counter()
        self._missing = Counter()
        self._total = self._done = 0

    def pytest_sessionstart(self):
        self._terminal = self._config.pluginmanager.get_plugin("terminalreporter")
        self._terminal._show_progress_info = False

    def pytest_collection_finish(self, session):
        self._total = len(session.items)

    def pytest_xdist_node_collection_finished(self, ids):
        self._total = len(ids)

    @pytest.hookimpl(wrapper=True)
    def pytest_report_teststatus(self, report):
        category, _, word = yield
        return category, "", word if report.failed else ""

    def pytest_runtest_logreport(self, report):
        self._seconds[report.nodeid.partition("::")[0]] += report.duration
        if report.failed:
            self._print(f"failed: {report.nodeid}")
        elif report.skipped and not hasattr(report, "wasxfail"):
            reason = report.longrepr[2].removeprefix("Skipped: ")
            if reason.startswith("needs "):
                self._missing[reason] += 1

    def pytest_runtest_logfinish(self):
        self._done += 1
        if 10 * self._done // self._total > 10 * (self._done - 1) // self._total:
            elapsed = time.monotonic() - self._begun
            self._print(f"{self._done:6} of {self._total} tests after {elapsed:.0f} s")

    def pytest_terminal_summary(self):
        for reason, count in self._missing.items():
            self._print(f"{count} skipped: {reason}")
        self._print("slowest files:")
        for path, seconds in self._seconds.most_common(_SLOWEST):
            self._print(f"{seconds:6.1f} s  {path}")

    def _print(self, line):
        self._terminal.write_line(line)
        self._terminal.flush()
