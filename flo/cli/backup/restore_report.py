"""What `flo restore` prints: how far the data reaches, and how to start the new cluster."""

import shlex
from typing import TYPE_CHECKING

from flo._backup.manifests import CONTROL
from flo._util.display import escaped, moment
from flo.cli.common import output
from flo.cli.common.settings import Format

if TYPE_CHECKING:
    from cluster.restore.dropped import DroppedLogTail
    from cluster.restore.node_copies import PartitionCopyLogEnd
    from cluster.restore.restoring import RestoreReport, RestoreRequest

_SECRET_FILE = "/etc/flo/secret"
_NEXT = "Keep your other settings, such as access and TLS, and back up into a new directory."
_OPEN = "Clients need no key: the data has none that is required."
_NO_CUT = (
    "This is not a restore point: each partition was restored up to the end of its own copy. "
    "Later writes are lost, and operations that span partitions, such as a step of a run, may be "
    "missing or repeated."
)


def print_report(
    report: "RestoreReport",
    request: "RestoreRequest",
    secret_file: str | None,
    output_format: Format,
) -> None:
    nodes = _nodes(report, request, secret_file)
    notes = _notes(report, request, secret_file)
    if output_format == "json":
        names = ("cluster_id", "at_ms", "partitions", "replication", "manifest", "objects")
        document = {name: getattr(report, name) for name in (*names, "dropped_runs")}
        copies = [each._asdict() for each in report.copies]
        document |= {"notes": notes, "nodes": nodes, "copies": copies}
        document["lost"] = [each._asdict() for each in report.lost]
        output.print_json({**document, "dropped": [each._asdict() for each in report.dropped]})
        return
    if report.copies:
        header = ("PARTITION", "FROM NODE", "LAST ENTRY", "UNCONFIRMED", "LAST WRITE")
        rows = map(_row, report.copies)
        output.print_table(header, rows, align=("<", ">", ">", ">", "<"), shorten=False)
    start = "Start it:" if len(nodes) == 1 else "Start each node, with its directory:"
    notes += [_NEXT] if report.is_closed else [_OPEN, _NEXT]
    lines = [_summary(report), *notes, start, *(f"  {each['command']}" for each in nodes)]
    output.print_result({}, "\n".join(map(escaped, lines)), output_format, keep="\n")


def _row(copy: "PartitionCopyLogEnd") -> tuple[object, ...]:
    name = "control" if copy.partition == CONTROL else copy.partition
    if copy.node is None:
        return name, "-", "-", "-", "begins empty"
    when = moment(copy.at_ms) if copy.at_ms else "-"
    return name, copy.node, f"{copy.entry:,}", f"{copy.unconfirmed:,}", when


def _summary(report: "RestoreReport") -> str:
    what = f"the cut of {moment(report.at_ms)}" if report.manifest else "the nodes' copies"
    text = f"restored {what}: {_counted(report.partitions, 'partition')}"
    text += f", {_counted(report.replication, 'replica')} of each"
    if report.objects is not None:
        text += f"; {_counted(report.objects, 'object')} placed anew"
    if report.dropped_runs:
        text += f", {_counted(report.dropped_runs, 'run')} left out"
    return text


def _counted(count: int, thing: str) -> str:
    return f"{count:,} {thing}{'s' * (count != 1)}"


def _dropped(dropped: "DroppedLogTail") -> str:
    name = "control" if dropped.partition == CONTROL else dropped.partition
    first, last = dropped.first_entry, dropped.last_entry
    text = f"Dropped from partition {name}: "
    text += f"entry {first}" if first == last else f"entries {first} to {last}"
    text += f", with {_counted(sum(dropped.commands.values()), 'command')}"
    if dropped.commands:
        text += f" ({', '.join(f'{count:,} {each}' for each, count in dropped.commands.items())})"
    if dropped.unreadable:
        text += (
            f"; {dropped.unreadable:,} of the entries could not be read, and may contain more "
            "commands"
        )
    return f"{text}."


def _notes(
    report: "RestoreReport", request: "RestoreRequest", secret_file: str | None
) -> list[str]:
    from cluster.restore.starts import needs_secret

    notes = [] if report.manifest else [_NO_CUT]
    notes += map(_dropped, report.dropped)
    for number, what in report.lost:
        notes.append(f"Dropped from partition {'control' if number == CONTROL else number}: {what}")
    if report.lost:
        notes.append("Later writes were applied as if the dropped data had never existed.")
    elif request.salvage:
        notes.append("The salvage dropped no data.")
    if any(each.unconfirmed for each in report.copies):
        notes.append(
            "Unconfirmed entries of the log were applied, because they may have been "
            "acknowledged to clients."
        )
    if report.key_names:
        notes.append(
            f"API keys were restored too: {', '.join(report.key_names)}. Run `flo key remove NAME` "
            "for any that has been revoked since then."
        )
    elif report.is_closed:
        notes.append(
            "API keys are required, but none is left: run `flo key create` with --secret-file."
        )
    if report.has_secrets:
        notes.append(
            "To decrypt the secrets of functions, start the nodes with the original "
            "--secret-file or --encryption-key-file, if there was one."
        )
    if needs_secret(request.members) and secret_file is None:
        notes.append(f"Put the cluster's secret into {_SECRET_FILE} on every machine.")
    return notes


def _nodes(
    report: "RestoreReport", request: "RestoreRequest", secret_file: str | None
) -> list[dict[str, object]]:
    from cluster.restore.starts import client_addresses, members_text, needs_secret

    members = request.members
    if secret_file is None and needs_secret(members):
        secret_file = _SECRET_FILE
    listen = client_addresses(members)
    nodes: list[dict[str, object]] = []
    for node, name in request.folders.items():
        path = str((request.data_dir / name).absolute())
        words = ["flo", "node", "--data-dir", path, "--partitions", str(report.partitions)]
        if members:
            words += ["--id", str(node), "--listen", str(listen[node])]
            words += ["--cluster", members_text(members)]
        if request.replication is not None:
            words += ["--replication", str(report.replication)]
        if secret_file is not None:
            words += ["--secret-file", secret_file]
        nodes.append({"id": node, "data_dir": path, "command": shlex.join(words)})
    return nodes
