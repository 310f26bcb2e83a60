"""Finds a value in the input of a run, with the same result on every replica."""

from __future__ import annotations

import json

from cluster.primitives.kv import json_path


def value_at(data: bytes, path: bytes) -> bytes | None:
    """As `flo.wire.messages.engine_terms.value_at`, of text that may be no JSON."""
    if not path:
        return b""
    try:
        text = json_path.get(data, tuple(path.decode(errors="replace").split(".")))
    except json_path.JsonError:
        return None
    if text is None or text[:1] in b"n[{":
        return None
    if text[:1] == b'"':
        return json.dumps(json.loads(text)).encode()
    # Python's limit on the digits of an integer is a setting, so none is converted.
    is_float = text[:1] not in b"tf" and not text.lstrip(b"-").isdigit()
    return json.dumps(float(text)).encode() if is_float else text
