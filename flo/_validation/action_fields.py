"""Encodes and checks the arguments of the operations on actions and workers."""

from collections.abc import Sequence

from flo._validation.checks import within
from flo._validation.names import encode_namespace, encode_text
from flo.exceptions import NotFoundError, ValidationError
from flo.wire.errors import ProtocolError
from flo.wire.limits import check_name
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.routing import partition_of_slot
from flo.wire.run_terms import TAKE_MAX
from flo.wire.runs.action_runs import id_of
from flo.wire.status import Ran, Reason


def namespace_of(given: str | None, default: bytes) -> bytes:
    return default if given is None else encode_namespace(given)


def name_of(name: str, what: str = "action name") -> bytes:
    try:
        return check_name(what, encode_text(name, what))
    except ProtocolError as error:
        raise ValidationError(error.refusal.message) from None


def names_of(names: Sequence[str], least: int) -> tuple[bytes, ...]:
    if isinstance(names, str):
        raise ValidationError(f"task_types: expected a list, such as [{names!r}]")
    within("number of task_types", len(names), least, TAKE_MAX)
    return tuple(map(name_of, names))


def locate(run_id: bytes, partition_count: int) -> tuple[bytes, int]:
    """The bytes of an id, and its partition. Raises NotFoundError for text that is no id."""
    try:
        run = id_of(run_id)
    except ProtocolError as error:
        raise NotFoundError(error.refusal.message, reason=Reason.NOT_FOUND, ran=Ran.NO) from None
    return run, partition_of_slot(slot_of_id(run), partition_count)


def text_of(data: bytes | None) -> str | None:
    return data.decode(errors="replace") if data else None
