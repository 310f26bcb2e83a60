"""Changes the runs that match a filter, and prints the progress."""

import time
from collections.abc import Awaitable, Callable
from typing import TypeAlias

import click

from flo._util.api_keys import looks_like_key
from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.credentials import KEY_FLAG
from flo.cli.common.output import EXIT_OK
from flo.cli.common.settings import Settings
from flo.cli.common.terminal import echo
from flo.cli.runs.run_filters import Filters, is_set
from flo.client import FloClient
from flo.functions._search.bulk import bulk_fields
from flo.functions.run_types import BulkResult

PROGRESS_S = 1.0
_DONE = {"retry": "retried", "cancel": "cancelled", "delete": "deleted", "accept": "accepted"}

Change: TypeAlias = Callable[[FloClient, Callable[[BulkResult], None]], Awaitable[BulkResult]]

dry_run_option = click.option(
    "--dry-run", is_flag=True, help="Count the runs that match the filter without changing them."
)


def check_selection(run_id: str | None, filters: Filters, *, dry_run: bool) -> None:
    """Raises UsageError unless there is either a run or a filter."""
    if run_id is None and not is_set(filters):
        raise click.UsageError(
            "pass RUN, or select runs with --function, --state, --key, --label, --since or --until"
        )
    if run_id is not None and (is_set(filters) or dry_run):
        raise click.UsageError(
            "RUN is a single run's id, and takes no filter or --dry-run: to select the runs of a "
            "function, replace it with --function NAME"
        )


def change_all(settings: Settings, verb: str, change: Change, *, dry_run: bool) -> None:
    # An open cluster ignores it, and the runs of all keys would be selected.
    if KEY_FLAG in settings.key_flags and not looks_like_key(settings.key_flags[KEY_FLAG]):
        raise click.UsageError(
            f"--key before `{verb}` is the API key, but this value does not look like an API key. "
            f"To select runs by idempotency key, put --key after `{verb}`"
        )
    is_text = settings.output_format == "text"
    latest: BulkResult | None = None
    told_s = time.monotonic()

    def sentence(result: BulkResult) -> str:
        count = result.matched - result.skipped
        done = f"would {verb}" if dry_run else _DONE[verb]
        skipped = f", skipped {result.skipped:,}" if result.skipped else ""
        what = " changed arguments in" if verb == "accept" else ""
        return f"{done}{what} {count:,} run{'s' * (count != 1)}{skipped}"

    def on_progress(result: BulkResult) -> None:
        nonlocal latest, told_s
        named = len(latest.rolled_back) if latest else 0
        for run_id in result.rolled_back[named:] if is_text else ():
            starts = "would start" if dry_run else "starts"
            echo(f"flo: run {run_id} {starts} again after its rollback", err=True)
        is_first, latest = latest is None, result
        if is_text and not is_first and time.monotonic() - told_s >= PROGRESS_S:
            told_s = time.monotonic()
            echo(f"flo: {sentence(result)} so far", err=True)

    async def work(client: FloClient) -> int:
        try:
            result = await change(client, on_progress)
        except BaseException:
            if is_text and latest is not None and latest.changed:
                echo(
                    f"flo: stopped early, having {_DONE[verb]} at least {latest.changed:,} of the "
                    "runs: repeat the command for the rest",
                    err=True,
                )
            raise
        document = {**bulk_fields(result), "dry_run": dry_run}
        output.print_result(document, sentence(result), settings.output_format)
        return EXIT_OK

    with_client(settings, work)
