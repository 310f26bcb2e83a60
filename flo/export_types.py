"""The result of an import."""

from dataclasses import dataclass

PROBLEMS_MAX = 20
"""Limit on the problems that a result describes; it counts all."""


@dataclass(frozen=True, slots=True)
class ImportResult:
    """The object counts from `client.import_objects`. Each object is counted once."""

    written: int
    there: int
    """Objects that an earlier attempt wrote, or that are identical to existing ones."""
    existing: int
    """Objects skipped because a different one with the same name exists."""
    left: int
    """Objects skipped along with their parent, such as the messages of an existing queue."""
    expired: int
    """Objects skipped because their time to live had passed."""
    refused: int
    """Objects that conflict with existing data, such as a record older than its stream's last."""
    problems: tuple[str, ...] = ()
    """Descriptions of the first existing or refused objects."""

    @property
    def count(self) -> int:
        """The total number of objects passed to the import."""
        outcomes = (self.written, self.there, self.existing, self.left, self.expired, self.refused)
        return sum(outcomes)
