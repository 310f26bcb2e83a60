"""Labels of runs and workers: each is `key=value`, where equal values are equal JSON text."""

from __future__ import annotations

import json
from math import isfinite

from flo.wire.errors import refused
from flo.wire.limits import check_length, check_range
from flo.wire.run_terms import LABELS_MAX, NAME_BYTES_MAX, WORKER_LABELS_MAX
from flo.wire.status import Reason


def json_object(document: bytes) -> dict[str, object] | None:
    """None if the document is no JSON object."""
    try:
        found = json.loads(document)
    except (ValueError, RecursionError):
        return None
    return found if isinstance(found, dict) else None


def wanted_labels(document: bytes | None) -> tuple[bytes, ...]:
    """The labels that a run asks for with a JSON object. Raises `ProtocolError`."""
    if not document:
        return ()
    fields = json_object(document)
    if fields is None:
        raise refused(Reason.MALFORMED, 'labels must be a JSON object, such as {"gpu": true}')
    check_range("number of labels", len(fields), least=0, most=LABELS_MAX)
    labels: list[bytes] = []
    for key, value in fields.items():
        label = _label(key, value)
        if label is None:
            message = f"label {key[:40]!r} must be a string, a number, true, false or null"
            raise refused(Reason.MALFORMED, message)
        check_length(f"label {key[:40]!r}", label, NAME_BYTES_MAX)
        labels.append(label)
    return tuple(sorted(labels))


def offered_labels(metadata: bytes | None) -> tuple[bytes, ...]:
    """The first fields of a worker's metadata that a run can ask for. Metadata may be any text."""
    labels: list[bytes] = []
    for key, value in (json_object(metadata or b"{}") or {}).items():
        label = _label(key, value)
        if label is not None and len(label) <= NAME_BYTES_MAX:
            labels.append(label)
            if len(labels) == WORKER_LABELS_MAX:
                break
    return tuple(labels)


def _label(key: str, value: object) -> bytes | None:
    if isinstance(value, dict | list) or (isinstance(value, float) and not isfinite(value)):
        return None
    if isinstance(value, float) and value.is_integer():
        value = int(value)
    return f"{key}={json.dumps(value, ensure_ascii=False)}".encode(errors="backslashreplace")
