"""Reads the HTTP header `Retry-After`."""

from contextlib import suppress
from datetime import UTC, datetime

RETRY_AFTER_MS_MAX = 31 * 86_400_000
"""The longest delay that user code can ask for: enough for a monthly quota."""


def date_of(header: str) -> datetime | None:
    """The header's date, in any of HTTP's three forms; None if it has none."""
    # Imported here, since every program that imports Flo loads this module.
    from email.utils import parsedate_to_datetime

    with suppress(ValueError, OverflowError):
        date = parsedate_to_datetime(header)
        return date if date.tzinfo else date.replace(tzinfo=UTC)
    return None
