"""The `NamedTuple` of messages behaves as that of `typing`."""

from __future__ import annotations

import pickle
from typing import get_type_hints

from flo.wire.messages.named_tuple import NamedTuple


class Sample(NamedTuple):
    """A sample."""

    key: bytes
    limit: int | None = None

    @property
    def size(self) -> int:
        return len(self.key)


def test_a_class_keeps_its_fields_defaults_methods_and_hints():
    sample = pickle.loads(pickle.dumps(Sample(b"ab")))
    assert (sample, sample.size, sample._replace(limit=3).limit) == ((b"ab", None), 2, 3)
    assert (Sample.__bases__, Sample.__doc__) == ((tuple,), "A sample.")
    assert get_type_hints(Sample) == {"key": bytes, "limit": int | None}
