"""The short form of a filter, `status:failed`: a field of the data, and its value."""

import re
from typing import NamedTuple

from flo.functions._store.expressions import LENGTH_MAX
from flo.functions._store.plain_json import dump

_FORM = re.compile(r"\s*(?:data\.)?([\w-]+(?:\.[\w-]+)*):\s*(\S+)\s*")


class FieldFilter(NamedTuple):
    path: list[str]
    value: str

    def holds(self, data: object) -> bool:
        """A number or a boolean counts as the text of its JSON."""
        for name in self.path:
            data = data.get(name) if isinstance(data, dict) else None
        return self.value == (dump(data).decode() if isinstance(data, int | float) else data)


def field_filter_of(text: str) -> FieldFilter | None:
    """None for any other text. No expression of CEL has this form."""
    found = _FORM.fullmatch(text) if len(text) <= LENGTH_MAX else None
    if found is None:
        return None
    value = found[2]
    is_quoted = len(value) > 1 and value[0] == value[-1] and value[0] in "'\""
    return FieldFilter(found[1].split("."), value[1:-1] if is_quoted else value)
