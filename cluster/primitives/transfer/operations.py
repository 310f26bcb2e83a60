"""Export and import, which `cluster.routing` runs on all partitions."""

from __future__ import annotations

from cluster.levels import BOUNDED, IMPORTS, KEYED_APPENDS, OUTCOMES, REDIS, RUNS, SCRIPTS
from cluster.primitives.operation import Operation
from cluster.primitives.transfer import commands, export_queries
from cluster.primitives.transfer.export_runs import EXPORT_RUNS, export_runs
from cluster.primitives.transfer.import_runs import level_of_rows, restore_runs
from cluster.primitives.transfer.layouts import (
    IMPORT,
    IMPORT_COUNTERS,
    IMPORT_COUNTERS_LAYOUT,
    IMPORT_LAYOUT,
    IMPORT_MEMBERS,
    IMPORT_MEMBERS_LAYOUT,
    IMPORT_MORE,
    IMPORT_MORE_LAYOUT,
    IMPORT_ROWS_AT,
    IMPORT_STREAM_DEDUP,
    IMPORT_STREAM_DEDUP_LAYOUT,
    IMPORT_TYPES,
    IMPORT_TYPES_LAYOUT,
)
from cluster.primitives.transfer.run_layouts import IMPORT_RUNS, IMPORT_RUNS_LAYOUT
from cluster.state.fields import ANY_BYTES, ANY_INT, U16, Number

TRANSFER_OPERATIONS = (
    Operation(
        export_queries.EXPORT,
        "read",
        # namespace (empty: all), prefix, place, maximum bytes of the page
        (ANY_BYTES, ANY_BYTES, ANY_BYTES, ANY_INT),
        export_queries.export,
        requests=(),
    ),
    Operation(
        IMPORT,
        "write",
        IMPORT_LAYOUT,
        commands.restore,
        requests=(),
        level=IMPORTS,
        rows_at=IMPORT_ROWS_AT,
    ),
    Operation(
        IMPORT_MORE,
        "write",
        IMPORT_MORE_LAYOUT,
        commands.restore,
        requests=(),
        level=OUTCOMES,
        rows_at=IMPORT_ROWS_AT,
    ),
    Operation(
        IMPORT_COUNTERS,
        "write",
        IMPORT_COUNTERS_LAYOUT,
        commands.restore,
        requests=(),
        level=BOUNDED,
        rows_at=IMPORT_ROWS_AT,
    ),
    Operation(
        IMPORT_MEMBERS,
        "write",
        IMPORT_MEMBERS_LAYOUT,
        commands.restore,
        requests=(),
        level=REDIS,
        rows_at=IMPORT_ROWS_AT,
    ),
    Operation(
        IMPORT_TYPES,
        "write",
        IMPORT_TYPES_LAYOUT,
        commands.restore,
        requests=(),
        level=SCRIPTS,
        rows_at=IMPORT_ROWS_AT,
    ),
    Operation(
        IMPORT_STREAM_DEDUP,
        "write",
        IMPORT_STREAM_DEDUP_LAYOUT,
        commands.restore,
        requests=(),
        level=KEYED_APPENDS,
        rows_at=IMPORT_ROWS_AT,
    ),
    Operation(
        EXPORT_RUNS,
        "read",
        # the same as for an export; the partition, and the number of partitions
        (ANY_BYTES, ANY_BYTES, ANY_BYTES, ANY_INT, U16, Number(1, 2**16)),
        export_runs,
        requests=(),
    ),
    Operation(
        IMPORT_RUNS,
        "write",
        IMPORT_RUNS_LAYOUT,
        restore_runs,
        requests=(),
        level=RUNS,
        needs=level_of_rows,
        rows_at=IMPORT_ROWS_AT,
    ),
)
