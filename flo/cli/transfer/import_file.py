"""Reads the objects of an exported file, which people and other tools may have changed."""

import gzip
import sys
import zlib
from collections.abc import Generator, Iterator
from contextlib import contextmanager
from io import BufferedReader, RawIOBase
from pathlib import Path
from typing import BinaryIO, cast

import click

from flo._export.fields import Document, Malformed
from flo._export.settings import settings_in
from flo.cli.common.data import STDIN
from flo.cli.transfer.export_lines import END, LINE_BYTES_MAX, check_header, parse_line

_BOM = b"\xef\xbb\xbf"
_BOMS_16 = (b"\xff\xfe", b"\xfe\xff")
_GZIP = b"\x1f\x8b"
_TAIL_BYTES = 4096


class ImportFileReader:
    """Reads a file once, from start to end. Raises Malformed for invalid content."""

    def __init__(self, stream: BinaryIO, *, partial: bool) -> None:
        self.line = 0
        """Number of the last line read."""
        self._stream = stream
        self._partial = partial
        header = self._read_header()
        self.source = f"{header.get('cluster_id')} {header.get('at_ms')}"
        """Identifies this export."""
        self.settings = settings_in(header)

    def objects(self) -> Iterator[Document]:
        """Yields the objects between the header and the end."""
        count = 0
        while line := self._read():
            document = parse_line(line)
            if document.get("type") == END:
                if document.get("objects") != count and not self._partial:
                    raise Malformed(
                        f"the end marker counts {document.get('objects')} objects, but "
                        f"the file has {count}: pass --partial to import it anyway"
                    )
                if self._read():
                    raise Malformed(
                        "unexpected data after the end of the export: import concatenated files "
                        "separately"
                    )
                return
            count += 1
            yield document
        if not self._partial:
            raise Malformed(CUT)

    def _read_header(self) -> Document:
        first = self._read()
        if not first:
            raise Malformed("the file is empty")
        if first.startswith(_BOMS_16):
            raise Malformed("the file is UTF-16: save it as UTF-8")
        return check_header(first.removeprefix(_BOM))

    def _read(self) -> bytes:
        """Returns the next line that is not blank; empty at the end."""
        while True:
            self.line += 1
            try:
                line = self._stream.readline(LINE_BYTES_MAX + 1)
            except (EOFError, gzip.BadGzipFile, zlib.error) as error:
                raise Malformed(f"the compressed file is truncated or damaged: {error}") from error
            if len(line) > LINE_BYTES_MAX:
                raise Malformed(f"the line is longer than {LINE_BYTES_MAX} bytes")
            if not line or not line.isspace():
                return line


CUT = (
    "the file has no end marker, so it is truncated: complete it with `flo export --resume`, or "
    "import it as it is with --partial"
)


@contextmanager
def open_file(path: Path, *, partial: bool) -> Generator[BinaryIO]:
    """Opens the file or stdin, and decompresses it if necessary. Raises UsageError."""
    try:
        raw = sys.stdin.buffer if str(path) == STDIN else path.open("rb")
    except OSError as error:
        raise click.UsageError(f"cannot read {path}: {error.strerror}") from error
    with BufferedReader(cast(RawIOBase, raw)) as file:
        if not partial and _is_cut(file):
            raise click.UsageError(f"{path}: {CUT}")
        if file.peek(len(_GZIP))[: len(_GZIP)] == _GZIP:
            with gzip.GzipFile(fileobj=file) as plain:
                yield cast(BinaryIO, plain)
        else:
            yield file


def _is_cut(file: BinaryIO) -> bool:
    """Whether the end of the file is missing. Checked before anything is imported, if the file
    allows it."""
    if not file.seekable():
        return False
    head = file.read(2)
    file.seek(0)
    if head in (_GZIP, *_BOMS_16):
        return False
    size = file.seek(0, 2)
    file.seek(max(0, size - _TAIL_BYTES))
    tail = file.read()
    file.seek(0)
    has_end, tail = tail.endswith(b"\n"), tail.rstrip()
    try:
        return parse_line(tail[tail.rfind(b"\n") + 1 :]).get("type") != END
    except Malformed:
        # An invalid but complete line is reported later, with its number.
        return bool(tail) and not has_end
