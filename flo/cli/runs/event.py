"""`flo event`: the events of a namespace."""

import json
from collections import deque
from dataclasses import asdict
from pathlib import Path

import click

from flo._util.display import escaped, moment
from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.groups import CommandGroup
from flo.cli.common.output import EXIT_OK
from flo.cli.common.parameters import file_option
from flo.cli.common.settings import Settings, global_options, idempotency_option, pass_settings
from flo.cli.common.terminal import echo
from flo.cli.runs.run_inputs import input_of
from flo.client import FloClient
from flo.functions._store.event_records import (
    Event,
    decode_event,
    event_name,
    fits,
)
from flo.stream_types import StreamID, StreamReadOptions
from flo.wire.limits import READ_LIMIT_MAX, U32_MAX
from flo.wire.messages.engine_terms import EVENTS
from flo.wire.messages.run_ids import format_id

_STREAM = EVENTS.decode()
_LIST_MAX = 10_000
_DATA_CHARACTERS = 80


@click.group("event", cls=CommandGroup)
def event_group() -> None:
    """Emit and list events, which start, wake and cancel runs.

    \b
    Example: flo event emit order.placed '{"id": 7}'
    """


@event_group.command("emit")
@click.argument("name")
@click.argument("value", metavar="[DATA]", required=False)
@file_option
@idempotency_option(
    text="Idempotency key: for 24 hours, the same name and key return the first event."
)
@click.option(
    "--schema-version",
    metavar="N",
    type=click.IntRange(1, U32_MAX),
    default=1,
    show_default=True,
    help="The version of the data's schema.",
)
@click.option("--metadata", metavar="JSON", help="A JSON object with additional data, up to 8 KiB.")
@global_options
@pass_settings
def emit(
    settings: Settings,
    name: str,
    value: str | None,
    *,
    file: Path | None,
    key: str | None,
    schema_version: int,
    metadata: str | None,
) -> None:
    """Emit the event NAME; print its id, and a line for each run that it starts.

    DATA is JSON; - reads stdin.

    \b
    JSON: {"id", "runs": {FUNCTION: RUN}, "existed"}

    \b
    Example: flo event emit order.placed '{"id": 7}' --key order-7
    """
    data = json.loads(input_of(value, file, raw=None, name="DATA") or b"null")
    more = json.loads(input_of(metadata, None, raw=None, name="--metadata") or b"{}")

    async def work(client: FloClient) -> int:
        emitted = await client.emit(
            name, data, key=key, schema_version=schema_version, metadata=more
        )
        if emitted.existed and settings.output_format == "text":
            echo("flo: an event with this key exists, so no new event was emitted", err=True)
        lines = [emitted.id, *(f"{run}\t{escaped(each)}" for each, run in emitted.runs.items())]
        output.print_result(asdict(emitted), "\n".join(lines), settings.output_format, keep="\n\t")
        return EXIT_OK

    with_client(settings, work)


@event_group.command("ls")
@click.argument("name", default="*", metavar="[NAME]")
@click.option(
    "--limit",
    metavar="N",
    type=click.IntRange(1, _LIST_MAX),
    default=20,
    show_default=True,
    help="Maximum number of events to list.",
)
@global_options
@pass_settings
def ls(settings: Settings, name: str, limit: int) -> None:
    """List the latest events, newest first. A * in NAME stands for any text.

    \b
    JSON: {"events": [{"id", "name", "time_ms", "source", "key", "runs", "data",
           "schema_version", "metadata"}], "more"}

    \b
    Example: flo event ls 'order.*'
    """

    async def work(client: FloClient) -> int:
        found = await _latest(client, event_name(name, is_pattern=True), limit + 1)
        events, more = found[:limit], len(found) > limit
        if settings.output_format == "json":
            output.print_json({"events": list(map(_fields, events)), "more": more})
        else:
            output.print_rows(("ID", "WHEN", "NAME", "RUNS", "DATA"), map(_row, events))
            output.print_more(limit, "events", more=more)
        return EXIT_OK

    with_client(settings, work)


async def _latest(client: FloClient, pattern: str, count: int) -> list[Event]:
    """A stream is read forwards only, so this reads ever longer spans of time before its end."""
    info = await client.stream.info(_STREAM)
    found: list[Event] = []
    end_ms, span_ms = info.last_id.timestamp_ms + 1, 100
    while info.count and len(found) < count and end_ms > info.first_id.timestamp_ms:
        first_ms = max(0, end_ms - span_ms)
        latest: deque[Event] = deque(maxlen=count - len(found))
        start, end = StreamID(first_ms, 0), StreamID(end_ms - 1, (1 << 64) - 1)
        while records := (
            await client.stream.read(
                _STREAM, StreamReadOptions(start=start, end=end, count=READ_LIMIT_MAX)
            )
        ).records:
            events = (_event_of(record.payload) for record in records)
            latest.extend(each for each in events if each and fits(pattern, each.name))
            start = records[-1].id.next()
        found += reversed(latest)
        end_ms, span_ms = first_ms, span_ms * 4
    return found


def _event_of(payload: bytes) -> Event | None:
    try:
        return decode_event(payload)[0]
    except ValueError:
        return None


def _fields(event: Event) -> dict[str, object]:
    return {
        "id": event.id,
        "name": event.name,
        "time_ms": event.time_ms,
        "source": event.source or None,
        "key": event.key,
        "runs": {each.function: format_id(each.run) for each in event.starts},
        "data": json.loads(event.data),
        "schema_version": event.version,
        "metadata": event.metadata or {},
    }


def _row(event: Event) -> tuple[object, ...]:
    data = event.data.decode()
    if len(data) > _DATA_CHARACTERS and output.is_terminal("stdout"):
        data = f"{data[:_DATA_CHARACTERS]}..."
    return event.id, moment(event.time_ms), event.name, len(event.starts), data
