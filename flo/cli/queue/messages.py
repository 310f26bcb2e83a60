"""Prints messages of queues."""

from collections.abc import Sequence

import click

from flo.cli.common import output
from flo.cli.common.output import EXIT_NO, EXIT_OK
from flo.cli.common.parameters import SEQUENCE
from flo.cli.common.settings import Settings
from flo.queue_types import Message

SEQUENCES = click.argument("sequences", nargs=-1, required=True, type=SEQUENCE, metavar="SEQ...")


def print_messages(
    settings: Settings, queue: str, messages: list[Message], kind: str = "messages"
) -> int:
    """Prints `seq<TAB>payload` for each, or one JSON object; returns the exit code."""
    if settings.output_format == "json":
        output.print_json({"queue": queue, "messages": [_fields(each) for each in messages]})
        return EXIT_OK if messages else EXIT_NO
    if not messages:
        output.print_not_found(f"no {kind} in {queue}", settings.output_format)
        return EXIT_NO
    for message in messages:
        output.print_line(str(message.seq), value=message.payload)
    return EXIT_OK


def print_asked(settings: Settings, queue: str, sequences: Sequence[int], text: str) -> None:
    """Prints what was requested for these messages. The server does not report which of them
    existed."""
    document = {"queue": queue, "asked": list(sequences)}
    output.print_result(document, f"asked to {text}", settings.output_format)


def _fields(message: Message) -> dict[str, object]:
    return {
        "seq": message.seq,
        **output.value_fields(message.payload, "payload"),
        "priority": message.priority,
        "delivery_count": message.delivery_count,
        "enqueued_at_ms": message.enqueued_at_ms,
    }
