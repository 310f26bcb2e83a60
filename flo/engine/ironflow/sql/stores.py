"""The SQL stores of one engine."""

from flo.engine.ironflow.calls import Site
from flo.functions._gateway import Gateway
from flo.functions._projection_rows import Stored
from flo.wire.stream_messages import StreamId


class Stores:
    """A part of the site."""

    def __init__(self, site: Site) -> None:
        self._site = site

    async def progress(self, gateway: Gateway, stored: Stored) -> tuple[StreamId, str]:
        """How far this node's store of the projection's present life has come, and the error that
        stops it, if any. The store follows the log from then on."""
        raise NotImplementedError

    async def forget(self, gateway: Gateway, name: str) -> None:
        """Removes the store of a deleted projection. Other nodes notice that by themselves."""
        raise NotImplementedError
