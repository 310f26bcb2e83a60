"""Reads stream records through the command line."""

from typing import cast

from tests.integration.cli.conftest import Document, Live


def records(document: Document) -> list[Document]:
    return cast("list[Document]", document["records"])


def ids(live: Live, *arguments: str) -> list[str]:
    """The ids that an append gave."""
    return cast("list[str]", live.json("stream", "append", *arguments)["ids"])
