"""Finds a value in the input of a run, with the same result on every replica."""

from __future__ import annotations

import json

from cluster.primitives.kv import json_path


def value_at(data: bytes, path: bytes) -> bytes | None:
    """As `flo.wire.engine_terms.value_at`, of text that may be no JSON."""
    if not path:
        return b""
    try:
        text = json_path.get(data, tuple(path.decode(errors="replace").split(".")))
    except json_path.JsonError:
        return None
    if text is None or text[:1] in b"n[{":
        return None
    return json.dumps(json.loads(text)).encode() if text[:1] == b'"' else text
