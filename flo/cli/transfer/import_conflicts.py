"""Compares the objects of a file with those of the cluster, for `--dry-run` and `--conflicts`.

The outcomes of an import are not enough: it skips all of an existing queue or stream, whether or
not the cluster has the same messages, and does not compare a run whose id exists.
"""

import os
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import cast

import click
import msgpack  # type: ignore[import-untyped]

from flo._export.documents import describe, to_rows
from flo._export.fields import Document
from flo._export.importer import import_objects
from flo._export.settings import SettingsImport
from flo._util.system import sync_file
from flo.cli.common.terminal import echo
from flo.cli.transfer.export_lines import ExportScope, to_line
from flo.client import FloClient
from flo.export_types import ImportResult
from flo.wire.messages import export as wire
from flo.wire.messages.export_runs import PART_RUN_AT


class ImportConflicts:
    """Saves the objects that an import skips, and that the cluster lacks in that form."""

    def __init__(self, path: Path | None, *, dry_run: bool) -> None:
        self._path, self.dry_run, self.count = path, dry_run, 0
        self._known: set[int] = set()
        """Hashes of the cluster's names and contents."""
        self._pending: dict[wire.Row, Document] = {}
        try:
            file = open(path or os.devnull, "a+b", opener=partial(os.open, mode=0o600))  # noqa: SIM115
        except OSError as error:
            raise click.UsageError(f"cannot write {path}: {error.strerror}") from error
        self._file = click.get_current_context().with_resource(file)
        file.seek(0)
        self._saved = set(map(hash, file))
        """The lines of earlier attempts."""

    async def run(
        self, client: FloClient, scope: ExportScope, objects: Iterable[Document], source: str
    ) -> ImportResult:
        """Reads the cluster first, since its workers may consume what is imported."""
        async for each in client.export(scope.namespace, prefix=scope.prefix):
            self._known.update(_hashed(each)[1:])
        if self.dry_run:
            return self._preview(objects)
        caller, tracked = client._open_caller(), self._track(objects)
        return await import_objects(caller, tracked, source, overwrite=False, on_row=self._settle)

    def report(self, settings: SettingsImport) -> bool:
        """Completes the file; returns whether there are conflicts."""
        kept: list[Document] = [{"type": "setting", "problem": each} for each in settings.kept]
        for each in (*self._pending.values(), *kept):
            self._save(each)
        self._file.flush()
        if self._path is not None and self._path.is_file():
            sync_file(self._file.fileno())
        if self.count:
            hint = "--conflicts lists them" if self._path is None else f"see {self._path}"
            echo(f"flo: {self.count:,} objects differ and are not imported: {hint}", err=True)
        return self.count > 0

    def _preview(self, objects: Iterable[Document]) -> ImportResult:
        new = there = last_name = 0
        for each in objects:
            row, name, content = _hashed(each)
            if content in self._known:
                there += 1
            elif name in self._known:
                self._save(each)
            else:
                new += 1
                if name != last_name and each["type"] != "version":
                    last_name = name
                    echo(f"would import {describe(row)}", err=True)
        return ImportResult(new, there, self.count, 0, 0, 0)

    def _track(self, objects: Iterable[Document]) -> Iterator[Document]:
        for each in objects:
            row, _, content = _hashed(each)
            if content not in self._known:
                self._pending[row] = each
            yield each

    def _settle(self, row: wire.Row, outcome: int) -> None:
        document = self._pending.pop(row, None)
        if document and outcome not in (wire.WRITTEN, wire.EXPIRED):
            self._save(document)

    def _save(self, document: Document) -> None:
        self.count += 1
        if hash(line := to_line(document)) not in self._saved:
            self._file.write(line)


def _hashed(document: Document) -> tuple[wire.Row, int, int]:
    """The last row of an object, and hashes of its name and of its content. Versions, the
    numbers of runs and the time of a key's write do not count."""
    rows = to_rows(document)
    last, end = rows[-1], wire.ROW_NAMES_END
    section = wire.SECTIONS[cast(int, last[wire.ROW_KIND_AT])]
    run = last[PART_RUN_AT] if section == wire.RUNS else None
    ignored = {"key": 2, "version": 1, "run": 1}.get(str(document["type"]), 0)
    rows = [row[:end] + row[end + ignored :] for row in rows]
    return last, hash((section, *last[wire.ROW_NAMESPACE_AT : end], run)), hash(msgpack.packb(rows))
