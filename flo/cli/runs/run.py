"""`flo run`: the runs of functions and actions."""

from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Unpack

import click

from flo._util.display import escaped
from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.groups import CommandGroup
from flo.cli.common.output import EXIT_NO, EXIT_OK
from flo.cli.common.parameters import file_option, number_option
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.common.terminal import echo
from flo.cli.runs.run_accept import accept_in_function, accept_in_run, accept_step
from flo.cli.runs.run_bulk import change_all, check_selection, dry_run_option
from flo.cli.runs.run_filters import (
    Filters,
    either_key_option,
    filter_options,
    function_option,
    is_set,
)
from flo.cli.runs.run_history import print_history
from flo.cli.runs.run_inputs import (
    StartOptions,
    input_of,
    raw_option,
    read_moment,
    start_options,
    tag_option,
)
from flo.cli.runs.run_reports import (
    find_run,
    follow_option,
    list_runs,
    print_end,
    run_argument,
    runs_limit_option,
    show_run,
)
from flo.client import FloClient
from flo.functions.run import Run
from flo.wire.run_terms import LARGE_STEPS_MAX

_GOES_ON = "is being rolled back, and ends after that: --force skips the remaining compensations"


@click.group("run", cls=CommandGroup)
def run_group() -> None:
    """Start, inspect and control runs of functions and actions.

    \b
    Example: flo run ls --state failed
    """


@run_group.command("start")
@click.argument("function")
@click.argument("value", metavar="[INPUT]", required=False)
@start_options
@tag_option("A tag to find the run by, such as tenant=acme.")
@global_options
@pass_settings
def start(
    settings: Settings,
    function: str,
    value: str | None,
    tags: tuple[str, ...],
    **options: Unpack[StartOptions],
) -> None:
    """Start a run of FUNCTION, and print its id.

    INPUT is JSON; - reads stdin. With --wait the exit code is 1 unless the run completes.

    \b
    JSON: {"id", "existed"}; with --wait as for flo run show

    \b
    Example: flo run start greet '"Ada"' --wait
    """
    data = input_of(value, options["file"], raw=options["raw"])

    async def work(client: FloClient) -> int:
        run = await client.start(
            function,
            data,
            key=options["key"],
            delay=f"{options['delay']}ms",
            priority=options["priority"],
            labels=options["labels"],
            tags=tags,
        )
        if run.existed and settings.output_format == "text":
            echo("flo: a run with this key exists, so no new run was started", err=True)
        if options["wait"]:
            return await print_end(client, settings, run.id)
        output.print_result({"id": run.id, "existed": run.existed}, run.id, settings.output_format)
        return EXIT_OK

    with_client(settings, work)


@run_group.command("ls")
@click.argument("function", required=False)
@function_option("name")
@filter_options
@runs_limit_option
@global_options
@pass_settings
def ls(settings: Settings, name: str | None, limit: int, **filters: Unpack[Filters]) -> None:
    """List the runs of FUNCTION, or all, newest first.

    \b
    JSON: {"runs": [{"id", "function", "state", "paused", "version", "priority", "attempt",
      "failures", "worker", "created_ms", "taken_ms", "ended_ms", "due_ms", "step_count", "waits",
      "messages", "blocked", "key", "error", "tags", "rollback", "not_undone"}], "more"}

    \b
    Example: flo run ls checkout --state failed
    """
    if name is not None:
        if filters["function"] is not None:
            raise click.UsageError("pass either FUNCTION or --function")
        filters["function"] = name
    with_client(settings, lambda client: list_runs(client, settings, filters, limit))


@run_group.command("show")
@run_argument
@follow_option
@global_options
@pass_settings
def show(settings: Settings, run_id: str, *, follow: bool) -> None:
    """Show a run: what it waits for, its steps, errors, traceback and times.

    With --follow the exit code is 1 unless the run completes.

    \b
    JSON: {"why", "input", "output", "outcome", "traceback", "labels", "parent", "steps", "notes",
           "progress"}
      and the fields of flo run ls; with --follow on a line for each change

    \b
    Example: flo run show r0a3g1k7c5m2e8d4q6b9f0h1j2s
    """
    with_client(settings, lambda client: show_run(client, settings, run_id, follow=follow))


@run_group.command("history")
@run_argument
@click.option(
    "--at",
    metavar="TIME",
    callback=read_moment,
    help="Show the run as it was at this time, such as '2026-03-01 14:05:09.250', '14:05' or "
    "'2h ago'. Local time unless it includes a time zone; a plain number is Unix "
    "milliseconds.",
)
@global_options
@pass_settings
def history(settings: Settings, run_id: str, at: int | None) -> None:
    """List what has happened to a run, oldest first.

    \b
    JSON: {"entries": [{"at_ms", "type", "summary", "significant", "step", "name", "output",
      "former", "reason", "by"}]}; with --at as for flo run show

    \b
    Example: flo run history r0a3g1k7c5m2e8d4q6b9f0h1j2s
    """
    with_client(settings, lambda client: print_history(client, settings, run_id, at))


@run_group.command("patch")
@run_argument
@click.argument("step")
@click.argument("value", required=False)
@click.option("--reason", default="", help="Reason, stored in the run's history.")
@file_option
@raw_option
@global_options
@pass_settings
def patch(
    settings: Settings,
    run_id: str,
    step: str,
    value: str | None,
    *,
    reason: str,
    file: Path | None,
    raw: bool,
) -> None:
    """Mark STEP, a number or a name, as successful with the output VALUE.

    VALUE is JSON; - reads stdin. The exit code is 1 while a worker holds the run: pause it first.
    The run continues with the value after flo run resume or flo run retry.

    \b
    JSON: {"id", "patched"}

    \b
    Example: flo run patch r0a3g1k7c5m2e8d4q6b9f0h1j2s charge true --reason 'paid by phone'
    """
    if value is None and file is None:
        raise click.UsageError("pass the step's new output as VALUE, or with --file")
    data = input_of(value, file, raw=raw, name="VALUE")
    wanted = int(step) if step.isascii() and step.isdigit() and len(step) < 10 else step

    async def work(client: FloClient) -> int:
        await (await find_run(client, run_id)).patch(wanted, data, reason)
        text = f"patched step {escaped(step)}"
        output.print_result({"id": run_id, "patched": wanted}, text, settings.output_format)
        return EXIT_OK

    with_client(settings, work)


@run_group.command("accept")
@click.argument("run_id", metavar="[RUN]", required=False)
@click.argument("step", type=click.IntRange(0, LARGE_STEPS_MAX), required=False)
@click.option(
    "--arguments", is_flag=True, help="Accept changed arguments for all stored steps, not one STEP."
)
@click.option("--function", metavar="NAME", help="Instead of RUN: all its blocked runs.")
@click.option("--dry-run", is_flag=True, help="With --arguments: only say what would be accepted.")
@click.option("--reason", default="", help="Reason, stored in the run's history.")
@global_options
@pass_settings
def accept(
    settings: Settings,
    run_id: str | None,
    step: int | None,
    reason: str,
    *,
    arguments: bool,
    function: str | None,
    dry_run: bool,
) -> None:
    """Unblock runs whose code no longer matches their stored steps.

    flo run show prints the number of the STEP. If the code calls the step with different arguments,
    it gets the stored result. If the code no longer calls it, the run continues without that step
    and the stored steps after it.

    With --arguments the code gets the results of all stored steps, whatever it passes to them. The
    exit code is 1 if changed arguments do not block RUN; --function skips such runs.

    \b
    JSON: {"id", "accepted"}; with --arguments {"id", "accepted", "dry_run"};
      with --function {"matched", "changed", "skipped", "dry_run"}

    \b
    Example: flo run accept r0a3g1k7c5m2e8d4q6b9f0h1j2s 0 --reason 'the step was removed'
    Example: flo run accept --function agent --arguments --dry-run
    """
    if (run_id is None) == (function is None):
        raise click.UsageError("pass either RUN, or --function NAME for all its blocked runs")
    if arguments == (step is not None):
        raise click.UsageError(
            "pass either STEP, or --arguments for all stored steps"
            if function is None
            else "--function needs --arguments: other mismatches are accepted with RUN and STEP"
        )
    if dry_run and not arguments:
        raise click.UsageError("--dry-run needs --arguments instead of STEP")
    if function is not None:
        accept_in_function(settings, function, reason, dry_run=dry_run)
    elif run_id is not None and step is not None:
        accept_step(settings, run_id, step, reason)
    elif run_id is not None:
        accept_in_run(settings, run_id, reason, dry_run=dry_run)


@run_group.command("send")
@run_argument
@click.argument("name")
@click.argument("value", required=False)
@file_option
@raw_option
@either_key_option("Idempotency key: a later message with the same NAME and key is dropped.")
@global_options
@pass_settings
def send(
    settings: Settings,
    run_id: str,
    name: str,
    value: str | None,
    *,
    file: Path | None,
    raw: bool,
    key: str | None,
) -> None:
    """Send a run the message NAME; exit code 1 when it has ended.

    VALUE is JSON; - reads stdin. The run keeps the message until its code asks for a message with
    this name.

    \b
    JSON: {"id", "sent"}; with a key also "existed"

    \b
    Example: flo run send r0a3g1k7c5m2e8d4q6b9f0h1j2s approval true
    """
    data = input_of(value, file, raw=raw, name="VALUE")

    async def work(client: FloClient) -> int:
        is_new = await (await find_run(client, run_id)).send(name, data, key=key)
        text = (
            f"sent {escaped(name)}" if is_new else f"{escaped(name)} was sent before with this key"
        )
        existed = {} if key is None else {"existed": not is_new}
        output.print_result({"id": run_id, "sent": name, **existed}, text, settings.output_format)
        return EXIT_OK

    with_client(settings, work)


@run_group.command("cancel")
@click.argument("run_id", metavar="[RUN]", required=False)
@click.option("--reason", default="", help="Reason, stored as the run's error.")
@click.option("--force", is_flag=True, help="End RUN at once, and leave its rollback unfinished.")
@function_option()
@filter_options
@dry_run_option
@global_options
@pass_settings
def cancel(
    settings: Settings,
    run_id: str | None,
    reason: str,
    *,
    force: bool,
    dry_run: bool,
    **filters: Unpack[Filters],
) -> None:
    """Cancel RUN, or all unfinished runs that match a filter.

    Child runs that no other run waits for are cancelled too. A run with compensate_on_cancel ends
    after its rollback. A further cancel of RUN stops that only if an undo has failed, or has been
    executing for over a minute. A filter skips such a run, so the command is safe to interrupt and
    repeat. The exit code is 1 when RUN has already ended, or a further cancel changes nothing.

    \b
    JSON: {"id", "changed"}; with a filter {"matched", "changed", "skipped", "dry_run"}

    \b
    Example: flo run cancel r0a3g1k7c5m2e8d4q6b9f0h1j2s
    """
    check_selection(run_id, filters, dry_run=dry_run)
    if run_id is None and force:
        raise click.UsageError("--force applies to a single run: pass RUN instead of a filter")
    if run_id is None:
        change_all(
            settings,
            "cancel",
            lambda client, tell: client.runs.cancel(
                **filters, reason=reason, dry_run=dry_run, on_progress=tell
            ),
            dry_run=dry_run,
        )
    else:
        give = partial(Run[object].cancel, reason=reason, force=force)
        _order(settings, run_id, give, "cancelled", "has ended already", if_rolling_back=_GOES_ON)


@run_group.command("rollback")
@run_argument
@global_options
@pass_settings
def rollback(settings: Settings, run_id: str) -> None:
    """Continue the unfinished rollback of RUN; exit code 1 when it has none.

    A worker executes the compensations that have not completed, also those of child runs. The run
    then ends again in its former state; flo run show --follow waits for that. If you have undone an
    effect yourself, first record that with flo run patch RUN STEP null.

    \b
    JSON: {"id", "changed"}

    \b
    Example: flo run rollback r0a3g1k7c5m2e8d4q6b9f0h1j2s
    """
    done, why_not = "the rollback continues", "has no unfinished rollback"
    _order(settings, run_id, Run.roll_back, done, why_not, if_rolling_back="is being rolled back")


@run_group.command("delete")
@function_option()
@filter_options
@dry_run_option
@global_options
@pass_settings
def delete(settings: Settings, *, dry_run: bool, **filters: Unpack[Filters]) -> None:
    """Delete the ended runs that match a filter, to free their disk space.

    Their results and histories are lost, and their keys can start new runs.

    \b
    JSON: {"matched", "changed", "skipped", "dry_run"}

    \b
    Example: flo run delete --state completed --until '1h ago'
    """
    if not is_set(filters):
        raise click.UsageError(
            "select runs with --function, --state, --key, --label, --since or --until"
        )
    change_all(
        settings,
        "delete",
        lambda client, tell: client.runs.delete(**filters, dry_run=dry_run, on_progress=tell),
        dry_run=dry_run,
    )


@run_group.command("retry")
@click.argument("run_id", metavar="[RUN]", required=False)
@number_option(
    "--from-step", "N", "Also repeat step N and all later steps.", least=0, most=LARGE_STEPS_MAX
)
@function_option()
@filter_options
@dry_run_option
@global_options
@pass_settings
def retry(
    settings: Settings,
    run_id: str | None,
    from_step: int | None,
    *,
    dry_run: bool,
    **filters: Unpack[Filters],
) -> None:
    """Retry RUN, or all failed runs that match a filter.

    Successful steps are not repeated. A failed step is not repeated either if a successful one
    followed it; --from-step repeats it. A completed run needs --from-step. flo run show has the
    numbers of the steps.

    A rolled-back run starts from its beginning, and a filter names each such run. With
    compensate_on_cancel an unfinished rollback is continued first, and the run starts again only if
    that finishes.

    A filter without --state selects failed and timed_out runs. Each is retried once, even if it
    fails again. The command is safe to interrupt and repeat.

    \b
    JSON: {"id", "changed"}; with a filter {"matched", "changed", "skipped", "dry_run"},
      and "rolled_back" if there are such runs

    \b
    Example: flo run retry --function checkout --since '2h ago' --dry-run
    """
    check_selection(run_id, filters, dry_run=dry_run)
    if run_id is not None:
        _order(settings, run_id, lambda run: run.retry(from_step), "retried", "has not ended")
    elif from_step is not None:
        raise click.UsageError("--from-step applies to a single run: pass RUN instead of a filter")
    else:
        change_all(
            settings,
            "retry",
            lambda client, tell: client.runs.retry(**filters, dry_run=dry_run, on_progress=tell),
            dry_run=dry_run,
        )


@run_group.command("pause")
@run_argument
@global_options
@pass_settings
def pause(settings: Settings, run_id: str) -> None:
    """Pause a run: no worker takes it, but its sleeps and waits continue.

    \b
    JSON: {"id", "changed"}

    \b
    Example: flo run pause r0a3g1k7c5m2e8d4q6b9f0h1j2s
    """
    _order(settings, run_id, Run.pause, "paused", "is paused already, or has ended")


@run_group.command("resume")
@run_argument
@global_options
@pass_settings
def resume(settings: Settings, run_id: str) -> None:
    """Resume a paused run, or try a blocked run again now.

    If the run is blocked because a step's result could not be stored, that step executes again.

    \b
    JSON: {"id", "changed"}

    \b
    Example: flo run resume r0a3g1k7c5m2e8d4q6b9f0h1j2s
    """
    _order(settings, run_id, Run.resume, "resumed", "is not paused")


def _order(
    settings: Settings,
    run_id: str,
    give: Callable[[Run[object]], Awaitable[bool]],
    done: str,
    why_not: str,
    *,
    if_rolling_back: str = "",
) -> None:
    async def work(client: FloClient) -> int:
        changed = await give(run := await find_run(client, run_id))
        if changed or settings.output_format == "json":
            output.print_result({"id": run_id, "changed": changed}, done, settings.output_format)
        elif if_rolling_back and (await run.status()).rollback == "running":
            echo(f"flo: run {run_id} {if_rolling_back}", err=True)
        else:
            echo(f"flo: run {run_id} {why_not}", err=True)
        return EXIT_OK if changed else EXIT_NO

    with_client(settings, work)
