"""Opens a restore point of a backup for `flo export --from` and `flo import DIR`."""

from collections.abc import AsyncGenerator, Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import gettempdir
from typing import NamedTuple

from flo._backup.manifests import read_manifest
from flo._backup.sets import chain_to, choose
from flo._export.fields import Document
from flo._export.settings import StoredSettings
from flo.cli.backup.reading import ADVICE, scratch
from flo.cli.backup.shared import ProgressMeter, failures
from flo.cli.common import output
from flo.cli.common.settings import Settings
from flo.cli.transfer.export_lines import ExportScope


class Backup(NamedTuple):
    cluster_id: str
    cut_ms: int
    objects: Callable[[ExportScope, Document | None], AsyncGenerator[Document, None]]
    """Those after an object."""
    settings: list[StoredSettings]


@contextmanager
def opened_backup(
    settings: Settings, directory: Path, at_ms: int | None, check: Callable[[str, int], None]
) -> Iterator[Backup]:
    """Calls `check` with the cluster's id and the time of the cut before the long work. Exits with
    a message if the backup cannot be used."""
    output.need_server()
    from cluster.restore.offline import OfflineRequestExecutor
    from cluster.restore.replay import replayed

    with failures(settings, Path(gettempdir()), advice=ADVICE), ExitStack() as stack:
        chain = chain_to(choose(directory, at_ms))
        cut = read_manifest(chain[-1])
        check(cut.cluster_id, cut.at_ms)
        with ProgressMeter("unpacked") as meter:
            folder = stack.enter_context(scratch())
            offline = OfflineRequestExecutor(
                stack.enter_context(replayed(chain, folder, meter.advance))
            )
            offline.settle()
        yield Backup(
            cut.cluster_id,
            cut.at_ms,
            lambda scope, after: offline.export(*scope, after),
            offline.settings(),
        )
