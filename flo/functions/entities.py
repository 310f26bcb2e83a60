"""Appends to entities and reads them."""

from collections.abc import Callable

from flo._caller import Caller
from flo.functions._gateway import Gateway


class EntityOperations:
    """`client.entities`."""

    def __init__(self, caller: Callable[[], Caller], namespace: bytes) -> None:
        self._gateway = Gateway(caller, namespace)
