"""The three forms of `flo run accept`."""

from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.output import EXIT_NO, EXIT_OK
from flo.cli.common.settings import Settings
from flo.cli.common.terminal import echo
from flo.cli.runs.run_bulk import change_all
from flo.cli.runs.run_reports import find_run
from flo.client import FloClient


def accept_step(settings: Settings, run_id: str, step: int, reason: str) -> None:
    async def work(client: FloClient) -> int:
        await (await find_run(client, run_id)).accept(step, reason)
        document = {"id": run_id, "accepted": step}
        output.print_result(document, f"accepted step {step}", settings.output_format)
        return EXIT_OK

    with_client(settings, work)


def accept_in_run(settings: Settings, run_id: str, reason: str, *, dry_run: bool) -> None:
    async def work(client: FloClient) -> int:
        run = await find_run(client, run_id)
        is_accepted = await run.accept_arguments(reason, dry_run=dry_run)
        if is_accepted or settings.output_format == "json":
            document = {"id": run_id, "accepted": is_accepted, "dry_run": dry_run}
            done = "would accept" if dry_run else "accepted"
            text = f"{done} changed arguments for all stored steps"
            output.print_result(document, text, settings.output_format)
        else:
            echo(
                f"flo: no worker of 0.18 or later has blocked run {run_id} for changed arguments: "
                f"`flo run show {run_id}` says what it waits for",
                err=True,
            )
        return EXIT_OK if is_accepted else EXIT_NO

    with_client(settings, work)


def accept_in_function(settings: Settings, function: str, reason: str, *, dry_run: bool) -> None:
    change_all(
        settings,
        "accept",
        lambda client, tell: client.runs.accept_arguments(
            function, reason=reason, dry_run=dry_run, on_progress=tell
        ),
        dry_run=dry_run,
    )
