"""Limits the requests that are in flight."""

from flo.web._answers import ProblemError


class InFlightLimiter:
    """Counts the requests in progress."""

    def __init__(self, most: int, address_most: int) -> None:
        self._most, self._address_most = most, address_most
        self._count = 0
        self._counts: dict[str, int] = {}

    def enter(self, address: str) -> None:
        own = self._counts.get(address, 0)
        if own >= self._address_most:
            detail = f"{own} requests from this address are in flight: send fewer at a time"
            raise ProblemError(429, "too_many_requests", detail)
        if self._count >= self._most:
            detail = (
                f"the server is busy with {self._count} requests in flight: try again later or "
                "use another node"
            )
            raise ProblemError(503, "overloaded", detail)
        self._count += 1
        self._counts[address] = own + 1

    def leave(self, address: str) -> None:
        self._count -= 1
        if own := self._counts.pop(address) - 1:
            self._counts[address] = own
