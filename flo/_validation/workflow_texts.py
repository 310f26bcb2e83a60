"""Finds the files of workflows, and reads what a definition says about itself."""

import json
from pathlib import Path
from typing import NamedTuple

from flo.exceptions import ValidationError, ValueTooLargeError
from flo.wire.messages.workflow_terms import SOURCE_BYTES_MAX

_DEPTH_MAX = 100
_CHECK = "`flo workflow check FILE` shows every mistake"


class DefinitionError(ValidationError, ValueError):
    """The text is no definition. The official SDK raises ValueError for that."""


class WorkflowHeader(NamedTuple):
    name: str
    version: str
    description: str


def files_in(directory: str | Path) -> list[Path]:
    return sorted(each for each in Path(directory).iterdir() if each.suffix in (".yaml", ".yml"))


def read_source(file: Path) -> bytes:
    """Reads enough of a file to tell that it is too long."""
    with file.open("rb") as stream:
        return stream.read(SOURCE_BYTES_MAX + 1)


def check_size(source: bytes) -> bytes:
    if len(source) > SOURCE_BYTES_MAX:
        too_long = f"the definition is longer than {SOURCE_BYTES_MAX} bytes"
        raise ValueTooLargeError(f"{too_long}: move some steps into a child workflow")
    return source


def heading_of(source: bytes) -> WorkflowHeader:
    """Raises ValidationError."""
    try:
        document = json.loads(check_size(source), parse_int=str, parse_float=str)
    except (ValueError, RecursionError):
        document = _top_scalars(source)
    fields = document if isinstance(document, dict) else {}
    texts = [
        each if isinstance(each := fields.get(key), str) else "" for key in WorkflowHeader._fields
    ]
    for key, text in zip(("name", "version"), texts, strict=False):
        if not text:
            raise DefinitionError(f"the definition has no {key}: {_CHECK}")
    return WorkflowHeader(*texts)


def _top_scalars(source: bytes) -> dict[str, str]:
    """The fields of the outermost mapping as they are written, so version 1.10 stays 1.10."""
    import yaml

    items: list[str] = []
    anchors: dict[str | None, str] = {}
    depth = 0
    try:
        for event in yaml.parse(source, getattr(yaml, "CBaseLoader", yaml.BaseLoader)):
            if isinstance(event, yaml.ScalarEvent):
                anchors[event.anchor] = event.value
            if depth == 1 and isinstance(event, yaml.NodeEvent):
                is_text = isinstance(event, yaml.ScalarEvent | yaml.AliasEvent)
                items.append(anchors.get(event.anchor, "") if is_text else "")
            depth += isinstance(event, yaml.CollectionStartEvent)
            depth -= isinstance(event, yaml.CollectionEndEvent)
            if depth > _DEPTH_MAX:
                raise DefinitionError(f"the definition is nested too deeply: {_CHECK}")
    except yaml.YAMLError as error:
        problem = " ".join(str(error).split())
        raise DefinitionError(f"the definition is not YAML: {problem}") from None
    return dict(zip(items[::2], items[1::2], strict=False))
