"""The command line. `main` is the console script `flo`."""

import click

from flo._util.system import IS_POSIX
from flo._version import full_version
from flo.cli.common.groups import RootCommandGroup
from flo.cli.common.output import need_server
from flo.cli.common.settings import global_options
from flo.cli.common.terminal import echo

__all__ = ["main"]

_NO_UP = "Run a cluster on this machine (not on Windows)."


def _main() -> None:
    """Flo: key-value, queues, streams and functions on a replicated cluster.

    Exit codes: 0 success, 1 "no" or not found, 2 wrong usage, 3 the server refused or could not be
    reached. Results go to stdout, messages to stderr.

    \b
    Example: flo --host localhost:9000 kv set greeting hello
    """


def _print_version(ctx: click.Context, _: click.Parameter, asked: bool) -> None:
    if asked and not ctx.resilient_parsing:
        echo(f"flo {full_version()}")
        ctx.exit()


main = click.group(
    name="flo", cls=RootCommandGroup, context_settings={"help_option_names": ["--help", "-h"]}
)(
    click.option(
        "--version",
        is_flag=True,
        is_eager=True,
        expose_value=False,
        callback=_print_version,
        help="Show the version and exit.",
    )(global_options(_main))
)

# Commands are imported on use: `flo kv get` does not load the server.


def _action() -> click.Command:
    from flo.cli.runs.action import action_group

    return action_group


def _audit() -> click.Command:
    from flo.cli.key import audit_command

    return audit_command


def _backup() -> click.Command:
    from flo.cli.backup.commands import backup_group

    return backup_group


def _bench() -> click.Command:
    from flo.cli.bench import bench_group

    return bench_group


def _chaos() -> click.Command:
    from flo.cli.chaos import chaos_command

    return chaos_command


def _cluster() -> click.Command:
    from flo.cli.cluster.commands import cluster_group

    return cluster_group


def _completion() -> click.Command:
    from flo.cli.completion import completion_command

    return completion_command


def _doctor() -> click.Command:
    from flo.cli.cluster.doctor import doctor_command

    return doctor_command


def _event() -> click.Command:
    from flo.cli.runs.event import event_group

    return event_group


def _export() -> click.Command:
    from flo.cli.transfer.export import export_command

    return export_command


def _function() -> click.Command:
    from flo.cli.runs.function import function_group

    return function_group


def _import() -> click.Command:
    from flo.cli.transfer.import_command import import_command

    return import_command


def _key() -> click.Command:
    from flo.cli.key import key_group

    return key_group


def _kv() -> click.Command:
    from flo.cli.kv.commands import kv_group

    return kv_group


def _namespace() -> click.Command:
    from flo.cli.namespace import namespace_group

    return namespace_group


def _node() -> click.Command:
    from flo.cli.node import node_command

    return node_command


def _queue() -> click.Command:
    from flo.cli.queue.commands import queue_group

    return queue_group


def _restore() -> click.Command:
    from flo.cli.backup.restore import restore_command

    return restore_command


def _projection() -> click.Command:
    from flo.cli.runs.projection import projection_group

    return projection_group


def _run() -> click.Command:
    from flo.cli.runs.run import run_group

    return run_group


def _schedule() -> click.Command:
    from flo.cli.runs.schedule import schedule_group

    return schedule_group


def _secret() -> click.Command:
    from flo.cli.runs.secret import secret_group

    return secret_group


def _stream() -> click.Command:
    from flo.cli.stream.commands import streams

    return streams


def _up() -> click.Command:
    if not IS_POSIX:  # The real command imports the server, and completion loads every command.
        return click.Command(
            "up",
            {"ignore_unknown_options": True, "allow_extra_args": True},
            need_server,
            help=_NO_UP,
        )
    need_server()
    from flo.cli.up.command import up_command

    return up_command


def _worker() -> click.Command:
    from flo.cli.runs.worker import worker_group

    return worker_group


def _workflow() -> click.Command:
    from flo.cli.runs.workflow import workflow_group

    return workflow_group


main.loaders = {
    "action": _action,
    "audit": _audit,
    "backup": _backup,
    "bench": _bench,
    "chaos": _chaos,
    "cluster": _cluster,
    "completion": _completion,
    "doctor": _doctor,
    "event": _event,
    "export": _export,
    "function": _function,
    "import": _import,
    "key": _key,
    "kv": _kv,
    "namespace": _namespace,
    "node": _node,
    "projection": _projection,
    "queue": _queue,
    "restore": _restore,
    "run": _run,
    "schedule": _schedule,
    "secret": _secret,
    "stream": _stream,
    "up": _up,
    "worker": _worker,
    "workflow": _workflow,
}
main.summaries = {
    "action": "Manage actions: named jobs for workers in any language.",
    "audit": "Show the audit log, newest first.",
    "backup": "Back up a running cluster to a directory, and check backups.",
    "bench": "Benchmark this machine, your cluster, or other systems.",
    "chaos": "Inject faults into a cluster under load, and verify every response.",
    "cluster": "Show the state of the cluster, and change its members.",
    "completion": "Print a script for SHELL that completes commands and options with Tab.",
    "doctor": "Report problems of the cluster, each with a remedy.",
    "event": "Emit and list events, which start, wake and cancel runs.",
    "export": (
        "Write all keys, queues, streams, functions and runs to FILE or stdout, as JSON lines."
    ),
    "function": "List and delete functions.",
    "import": "Import an export (from a file or stdin), a backup, or the keys of a Redis server.",
    "key": "Create, list and remove API keys.",
    "kv": "Read and write keys.",
    "namespace": "List namespaces, and change their settings.",
    "node": "Run one node in the foreground until SIGTERM or Ctrl-C.",
    "projection": "List, read, pause and rebuild projections.",
    "queue": "Enqueue and dequeue messages, and manage queues.",
    "restore": "Create a new cluster from a backup, or from the data directories of nodes.",
    "run": "Start, inspect and control runs of functions and actions.",
    "schedule": "List, pause and run the schedules of functions and workflows.",
    "secret": "Set, list and delete the secrets that functions read.",
    "stream": "Append records to streams, and read them.",
    "up": "Run a cluster on this machine until Ctrl-C." if IS_POSIX else _NO_UP,
    "worker": "Serve the functions of an app; check its code; list and drain workers.",
    "workflow": "Deploy workflows in YAML or JSON, and start, signal and inspect their runs.",
}
