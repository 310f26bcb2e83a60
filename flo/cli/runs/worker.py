"""`flo worker`: serves the functions of an app, and lists and drains workers."""

from typing import TypedDict, Unpack

import click

from flo._util.display import escaped, relative
from flo._util.system import IS_POSIX
from flo.action_types import WorkerInfo
from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.groups import CommandGroup
from flo.cli.common.output import EXIT_OK
from flo.cli.common.parameters import duration_option, limit_option, number_option
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.config.values import ValueProblemError, bytes_of
from flo.cli.runs.run_inputs import label_option
from flo.cli.runs.worker_options import WorkerOptions
from flo.client import FloClient
from flo.functions._history.reasons import labels_of, read_workers
from flo.functions.worker import CONCURRENCY_MAX, new_worker_id

_PROCESSES_MAX = 256
_MEMORY_MIN, _MEMORY_MAX = 1 << 20, 1 << 44
_COLOURS = {"active": "green", "draining": "yellow", "unhealthy": "red"}


class _CommandOptions(TypedDict):
    target: str
    concurrency: int
    labels: dict[str, object]
    log_level: str
    processes: int
    max_runs: int | None
    max_memory: int | None
    grace: int | None
    reload: bool


class _WorkerCommandGroup(CommandGroup):
    """Gives `start` the arguments that name no command."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if args and args[0] not in ctx.help_option_names and not self.get_command(ctx, args[0]):
            args = ["start", *args]
        return super().parse_args(ctx, args)


@click.group("worker", cls=_WorkerCommandGroup, subcommand_metavar="MODULE:APP | COMMAND [ARGS]...")
def worker_group() -> None:
    """Serve the functions of an app; check its code; list and drain workers.

    flo worker MODULE:APP is short for flo worker start MODULE:APP, whose help has the options.

    \b
    Example: flo worker shop:app --concurrency 100
    """


def _memory_limit(_ctx: click.Context, _param: click.Parameter, value: str | None) -> int | None:
    if value is None:
        return None
    if not IS_POSIX:
        raise click.BadParameter("this option is not available on Windows: use --max-runs")
    try:
        limit = bytes_of(value)
    except (ValueProblemError, OverflowError):
        limit = 0
    if not _MEMORY_MIN <= limit <= _MEMORY_MAX:
        raise click.BadParameter(f"{value!r} is not a size from 1MiB to 16384GiB, such as 512MiB")
    return limit


@worker_group.command("start")
@click.argument("target", metavar="MODULE:APP")
@number_option(
    "--concurrency",
    "N",
    "Maximum number of concurrent runs in each process. [10]",
    most=CONCURRENCY_MAX,
    default=10,
)
@number_option(
    "--processes", "N", "Number of processes that run the app. [1]", most=_PROCESSES_MAX, default=1
)
@number_option("--max-runs", "N", "Replace a process after this many runs. [no limit]")
@click.option(
    "--max-memory",
    metavar="SIZE",
    callback=_memory_limit,
    help="Replace a process whose resident memory exceeds this, such as 512MiB. [no limit]",
)
@duration_option(
    "--grace",
    "Seconds to wait for running work at shutdown; other workers retry what is unfinished. [no "
    "limit]",
    metavar="S",
    least=0,
)
@click.option(
    "--reload",
    is_flag=True,
    help="Restart the processes when a Python file under the current directory changes.",
)
@label_option("Also accept runs that require this label.")
@click.option(
    "--id", "worker_id", metavar="ID", help="Name of the worker. [host name with a random suffix]"
)
@click.option(
    "--log-level",
    type=click.Choice(["debug", "info", "warning", "error"], case_sensitive=False),
    default="info",
    help="The lowest level to log. [info]",
)
@global_options
@pass_settings
def start(settings: Settings, worker_id: str | None, **given: Unpack[_CommandOptions]) -> None:
    """Serve the functions of a flo.App until SIGTERM or Ctrl-C.

    MODULE is imported from the current directory or Python's path. The app runs in child processes,
    which the worker replaces when they crash or hang. If the cluster is down, the worker waits for
    it. On a signal it finishes the jobs and steps in progress.

    The supervisor does not import the app, so its own log lines follow --format and --log-level.

    \b
    JSON: {"at_ms", "level", "logger", "message", "traceback"} on stderr for each line of the log

    \b
    Example: flo worker start shop:app --concurrency 100 --label gpu=true
    """
    # Imported late: the other commands do not need it.
    from flo.cli.runs.worker_supervisor import supervise

    options = WorkerOptions(
        worker_id=new_worker_id() if worker_id is None else worker_id,
        has_unique_id=worker_id is None,
        **given,
    )
    raise SystemExit(supervise(settings, options))


@worker_group.command("check")
@click.argument("target", metavar="MODULE:APP")
@global_options
@pass_settings
def check(settings: Settings, target: str) -> None:
    """Replay the open runs against an app's code, before it is deployed.

    No step runs, and nothing is stored. The exit code is 1 if a run would block, repeat a step or
    fail to decode its input.

    \b
    JSON: {"ok", "checked", "unmarked", "problems": [{"id", "function", "verdict", "reason"}]}

    \b
    Example: flo worker check shop:app
    """
    # Imported late: the other commands do not need it.
    from flo.cli.runs.worker_check import check_runs

    check_runs(settings, target)


@worker_group.command("ls")
@limit_option
@global_options
@pass_settings
def list_workers(settings: Settings, limit: int) -> None:
    """List the workers, as of their latest heartbeats.

    \b
    JSON: {"workers": [{"worker", "state", "load", "concurrency", "functions", "labels", "machine",
      "registered_ms", "heartbeat_ms"}], "more"}

    \b
    Example: flo worker ls
    """

    async def work(client: FloClient) -> int:
        found = await read_workers(client, limit + 1)
        workers, more = found[:limit], len(found) > limit
        if settings.output_format == "json":
            output.print_json({"workers": [_fields(each) for each in workers], "more": more})
            return EXIT_OK
        header = ("WORKER", "STATE", "LOAD", "HEARTBEAT", "LABELS", "SERVES")
        output.print_rows(header, map(_row, workers), _COLOURS)
        output.print_more(limit, "workers", more=more)
        return EXIT_OK

    with_client(settings, work)


@worker_group.command("drain")
@click.argument("worker", metavar="ID")
@global_options
@pass_settings
def drain(settings: Settings, worker: str) -> None:
    """Ask a worker to finish its current work and stop.

    The worker gets the request with its next heartbeat.

    \b
    JSON: {"worker", "state"}

    \b
    Example: flo worker drain web-1-5f3a9c01
    """

    async def work(client: FloClient) -> int:
        await client.worker.drain(worker)
        document = {"worker": worker, "state": "draining"}
        output.print_result(document, f"draining {escaped(worker)}", settings.output_format)
        return EXIT_OK

    with_client(settings, work)


def _fields(worker: WorkerInfo) -> dict[str, object]:
    return {
        "worker": worker.worker_id,
        "state": worker.status.name.lower(),
        "load": worker.current_load,
        "concurrency": worker.max_concurrency,
        "functions": worker.task_types,
        "labels": labels_of(worker),
        "machine": worker.machine_id,
        "registered_ms": worker.registered_at_ms,
        "heartbeat_ms": worker.last_heartbeat_ms,
    }


def _row(worker: WorkerInfo) -> tuple[str, ...]:
    return (
        worker.worker_id,
        worker.status.name.lower(),
        f"{worker.current_load}/{worker.max_concurrency}",
        relative(worker.last_heartbeat_ms),
        ",".join(labels_of(worker)) or "-",
        ",".join(worker.task_types) or "-",
    )
