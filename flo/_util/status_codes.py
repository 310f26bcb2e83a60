"""The protocol version and the status codes that the official Python client names."""

from enum import IntEnum

VERSION = 2


class StatusCode(IntEnum):
    """The status byte of a response. An unlisted number n is named `UNKNOWN_n`."""

    OK = 0
    ERROR_GENERIC = 1
    NOT_FOUND = 2
    BAD_REQUEST = 3
    CROSS_CORE_TRANSACTION = 4
    NO_ACTIVE_TRANSACTION = 5
    GROUP_LOCKED = 6
    UNAUTHORIZED = 7
    CONFLICT = 8
    INTERNAL_ERROR = 9
    OVERLOADED = 10
    RATE_LIMITED = 11
    UNAVAILABLE = 12

    @classmethod
    def _missing_(cls, value: object) -> "StatusCode | None":
        if not isinstance(value, int) or not 0 <= value <= 255:
            return None
        unknown = int.__new__(cls, value)
        unknown._name_ = f"UNKNOWN_{value}"
        unknown._value_ = value
        return unknown

    def __reduce_ex__(self, protocol: object) -> tuple[type["StatusCode"], tuple[int]]:
        # By number: copying by name would fail for unknown ones.
        return type(self), (int(self),)

    def message(self) -> str:
        """Returns a description of the status, for responses without a message."""
        return _STATUS_MESSAGES.get(self, f"Unknown status {int(self)}")


_STATUS_MESSAGES = {
    StatusCode.OK: "OK",
    StatusCode.ERROR_GENERIC: "Generic error",
    StatusCode.NOT_FOUND: "Not found",
    StatusCode.BAD_REQUEST: "Bad request",
    StatusCode.CROSS_CORE_TRANSACTION: "The transaction would span partitions",
    StatusCode.NO_ACTIVE_TRANSACTION: "No such transaction is open",
    StatusCode.GROUP_LOCKED: "The consumer group is locked",
    StatusCode.UNAUTHORIZED: "Unauthorized",
    StatusCode.CONFLICT: "Conflict",
    StatusCode.INTERNAL_ERROR: "Internal server error",
    StatusCode.OVERLOADED: "Server overloaded",
    StatusCode.RATE_LIMITED: "Request rate limit exceeded",
    StatusCode.UNAVAILABLE: "Unavailable: no leader, or the partition accepts no writes",
}
