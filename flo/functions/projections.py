"""Reads, pauses and rebuilds projections."""

from collections.abc import Callable

from flo._caller import Caller
from flo.functions._gateway import Gateway


class ProjectionOperations:
    """`client.projections`."""

    def __init__(self, caller: Callable[[], Caller], namespace: bytes) -> None:
        self._gateway = Gateway(caller, namespace)
