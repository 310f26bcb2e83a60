"""A log of repeating problems: each is logged once, and again when it changes."""

import logging

_KEYS_MAX = 256
UNPROVEN_LINES_MAX = 20
"""Lines about connections without a proof, between two calls of `renew`."""

logger = logging.getLogger("flo.peers")


class DedupingProblemLogger:
    """Remembers the last problem of each source, so that retries every second do not fill the
    log."""

    def __init__(self) -> None:
        self._last: dict[str, str] = {}
        self._unproven = 0

    def report(self, source: str, trouble: str) -> bool:
        """Logs a problem unless it is the last one of this source; returns whether it was
        logged."""
        if self._last.get(source) == trouble:
            return False
        if len(self._last) >= _KEYS_MAX:
            # Strangers can connect from any number of addresses. Logging some problems again is
            # cheaper than remembering which are the oldest.
            self._last.clear()
        self._last[source] = trouble
        logger.warning("%s: %s", source, trouble)
        return True

    def report_unproven(self, source: str, trouble: str) -> None:
        """Like `report`, for what anybody can cause, and vary at will: the lines are limited."""
        if self._last.get(source) != trouble:
            self._unproven += 1
            if self._unproven <= UNPROVEN_LINES_MAX:
                self.report(source, trouble)

    def renew(self) -> None:
        """Allows further lines of `report_unproven`, and logs how many were left out."""
        omitted = self._unproven - UNPROVEN_LINES_MAX
        if omitted > 0:
            logger.warning("%d more handshakes have failed in the last minute", omitted)
        self._unproven = 0

    def settle(self, source: str) -> None:
        """Notes that the problem is solved: if it returns, it is logged again."""
        self._last.pop(source, None)
