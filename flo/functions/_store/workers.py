"""Reads the registered workers of a namespace, and compares their labels with those of a run."""

from flo.exceptions import FloError
from flo.functions._store.gateway import Gateway
from flo.functions._store.values import text_of
from flo.wire.messages.engine_terms import MARK
from flo.wire.messages.labels import offered_labels
from flo.wire.messages.worker import DRAINING, UNHEALTHY, WorkerEntry, WorkerList, WorkerPage
from flo.wire.messages.worker_apps import served_by
from flo.wire.run_terms import TAKE_MAX

LABELS_ROUTE = (
    "Labels choose the worker: start one with these labels (flo worker APP --label KEY=VALUE), or "
    "use tags to mark runs for search."
)
_PAGE = 1000


async def read_entries(gateway: Gateway) -> list[WorkerEntry]:
    found: list[WorkerEntry] = []
    cursor: bytes | None = b""
    while cursor is not None:
        page: WorkerPage = await gateway.ask(WorkerList(gateway.namespace, _PAGE, cursor), 0)
        found += page.workers
        cursor = page.cursor
    return found


async def lack_of_labels(
    gateway: Gateway, function: bytes, labels: tuple[bytes, ...]
) -> str | None:
    """Why no worker takes a ready run with these labels. None if one can, or if the workers cannot
    be listed: that may need a partition that is down, which the run does not."""
    wanted = [each for each in labels if not each.startswith(MARK)]
    if not wanted:
        return None
    try:
        workers = await read_entries(gateway)
    except FloError:
        return None
    for each in workers:
        # The list of a worker's functions may be cut.
        serves = function in served_by(each) or len(each.processes) == TAKE_MAX
        is_live = each.state not in (DRAINING, UNHEALTHY)
        if serves and is_live and set(offered_labels(each.metadata)).issuperset(wanted):
            return None
    named = text_of(b", ".join(wanted))
    return f"No live worker of {text_of(function)!r} has the labels {named}. {LABELS_ROUTE}"
