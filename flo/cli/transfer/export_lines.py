"""The lines of an exported file: a header, one line per object, and an end."""

import json
from collections.abc import Sequence
from typing import NamedTuple, cast

from flo._export.fields import Document, Malformed, Text
from flo._export.settings import StoredSettings, write_settings
from flo._version import __version__

FORMAT = 1
HEADER, END = "flo-export", "end"
LINE_BYTES_MAX = 400 << 20
"""Maximum length of a line: every valid one is shorter, whatever a node's settings."""

_encode = json.JSONEncoder(ensure_ascii=False).encode
_NAMESPACE, *_NAMES = (
    Text(name, LINE_BYTES_MAX, optional=True)
    for name in ("namespace", "key", "queue", "stream", "function", "home")
)


class ExportScope(NamedTuple):
    """The scope of an export: one namespace or all, and a prefix of names."""

    namespace: str | None = None
    prefix: str = ""

    def encoded(self) -> tuple[bytes | None, bytes]:
        return None if self.namespace is None else _bytes_of(self.namespace), _bytes_of(self.prefix)

    def holds(self, document: Document) -> bool:
        """Whether an object is in the scope. Raises Malformed."""
        if self.namespace is not None and _NAMESPACE.read(document) != _bytes_of(self.namespace):
            return False
        prefix = _bytes_of(self.prefix)
        return not prefix or any(name.read(document).startswith(prefix) for name in _NAMES)

    def __str__(self) -> str:
        of = "all namespaces" if self.namespace is None else f"namespace {self.namespace!r}"
        return of + (f", names with {self.prefix!r}" if self.prefix else "")


def _bytes_of(argument: str) -> bytes:
    return argument.encode(errors="surrogateescape")


def to_line(document: Document) -> bytes:
    # A prefix that is not UTF-8 has surrogates, whose backslash escapes are valid JSON.
    return _encode(document).encode(errors="backslashreplace") + b"\n"


def header_line(
    cluster_id: object,
    scope: ExportScope,
    at_ms: int,
    settings: Sequence[StoredSettings],
    *,
    of_cut: bool = False,
) -> bytes:
    """The first line."""
    header: Document = {
        "type": HEADER,
        "format": FORMAT,
        "cluster_id": cluster_id,
        "release": __version__,
        "at_ms": at_ms,
        **scope._asdict(),
        **({"from_backup": 1} if of_cut else {}),
    }
    write_settings(header, settings)
    return to_line(header)


def end_line(count: int) -> bytes:
    """The last line, with the number of objects."""
    return to_line({"type": END, "objects": count})


def parse_line(line: bytes) -> Document:
    """The document of a line. Raises Malformed."""
    try:
        # Decode first: json.loads would take some bytes for UTF-16.
        document: object = json.loads(line.decode())
    except UnicodeDecodeError as error:
        raise Malformed(
            f"the line is not UTF-8 (byte {error.start + 1}): save the file as UTF-8"
        ) from error
    except (ValueError, RecursionError) as error:
        raise Malformed(f"the line is not JSON: {error}") from error
    if not isinstance(document, dict):
        raise Malformed("the line is not a JSON object")
    return cast(Document, document)


def check_header(line: bytes) -> Document:
    """The header in the first line. Raises Malformed."""
    try:
        document = parse_line(line)
    except Malformed as error:
        raise Malformed(f"expected the header of an export, but {error}") from error
    if document.get("type") != HEADER:
        raise Malformed("expected the header of an export")
    given = document.get("format")
    if given != FORMAT:
        newer = isinstance(given, int) and given > FORMAT
        advice = f": use Flo {document.get('release')} or newer" if newer else ""
        raise Malformed(
            f"the file has format {given!r}, but this release reads format {FORMAT}{advice}"
        )
    return document
