"""Reads typed values from nodes. A mistake is noted, and a default lets the reading continue."""

import difflib
import re
from collections.abc import Collection, Iterator, Sequence

from cluster.engine.workflows.document import Diagnostic, Node
from flo._util.durations import amount_of
from flo.wire.messages.workflow_terms import WORKFLOW_NAME_BYTES_MAX

MS_MAX = 3650 * 86_400_000
COUNT_MAX = 1_000_000_000

_HUMPS = re.compile(r"(?<=[a-z])(?=[A-Z])")
_WHOLE = re.compile(r"[-+]?[0-9][0-9_]{0,30}")
_FLAGS = {"true": True, "yes": True, "on": True, "false": False, "no": False, "off": False}
_GUESSING = 200_000
"""Characters that may be compared for the suggestions of one text, whose time must be linear."""
_LISTED_MAX = 20


def shown(node: Node) -> str:
    if node.is_null:
        return "empty"
    if isinstance(node.value, str):
        return quoted(node.value)
    return "a list" if isinstance(node.value, list) else "a map"


def quoted(text: str) -> str:
    return repr(text if len(text) <= 60 else text[:57] + "...")


class FieldReader:
    """Collects the mistakes of one text."""

    def __init__(self, mistakes: list[Diagnostic]) -> None:
        self.mistakes = mistakes
        self._guessing = _GUESSING

    def tell(self, node: Node, message: str) -> None:
        self.mistakes.append(Diagnostic(node.line, node.column, message))

    def advice(self, word: str, known: Collection[str]) -> str:
        """The end of a message about an unknown word: the nearest known one, and the others."""
        if not known:
            return "none are defined"
        self._guessing -= (len(word) + 1) * len(known)
        near = difflib.get_close_matches(word, known, 1) if self._guessing > 0 else []
        names = [name for name, _ in zip(known, range(_LISTED_MAX), strict=False)]
        listed = ", ".join([name[:60] for name in names]) + ", ..." * (len(known) > _LISTED_MAX)
        return (
            f"did you mean {quoted(near[0])}? Allowed: {listed}" if near else f"allowed: {listed}"
        )

    def text(self, node: Node, what: str) -> str | None:
        if isinstance(node.value, str) and not node.is_null:
            return node.value
        self.tell(node, f"{what} must be text, but is {shown(node)}")
        return None

    def name(self, node: Node, what: str, most: int = WORKFLOW_NAME_BYTES_MAX) -> str:
        """Empty after a mistake."""
        text = self.text(node, what)
        if text is None:
            return ""
        if not text.isprintable() or not 0 < len(text.encode()) <= most:
            self.tell(node, f"{what} must be 1 to {most} bytes of printable text: {quoted(text)}")
            return ""
        return text


class FieldMap:
    """A map with known keys. One that is absent or no map has no values, and misses none.

    `keys` has the allowed keys in snake case, each with its other names behind `|`.
    """

    def __init__(self, reader: FieldReader, node: Node | None, what: str, keys: str) -> None:
        self.reader = reader
        self.what = what
        self._node = node if node is not None and isinstance(node.value, dict) else None
        self._found: dict[str, tuple[Node, Node]] = {}
        if node is None:
            return
        names = {name: each.partition("|")[0] for each in keys.split() for name in each.split("|")}
        allowed = dict.fromkeys(names.values())
        if not isinstance(node.value, dict):
            listed = ", ".join(allowed)
            reader.tell(node, f"{what} must be a map, but is {shown(node)}; its keys: {listed}")
            return
        for written, (key, value) in node.value.items():
            spelled = written if written in names else _HUMPS.sub("_", written).lower()
            name = names.get(spelled)
            if name is None:
                advice = reader.advice(spelled, allowed)
                reader.tell(key, f"{what} has the unknown key {quoted(written)}; {advice}")
            elif name in self._found:
                first = self._found[name][0]
                same = f"{quoted(written)} means the same as {shown(first)} in line {first.line}"
                reader.tell(key, f"{same}: remove one")
            else:
                self._found[name] = key, value

    def __bool__(self) -> bool:
        return self._node is not None

    def __contains__(self, key: str) -> bool:
        return self.node(key) is not None

    def node(self, key: str, *, needed: bool = False) -> Node | None:
        """The value of a key. An empty one is as good as none."""
        entry = self._found.get(key)
        if entry is not None and not entry[1].is_null:
            return entry[1]
        if needed:
            self.tell(key, f"{self.what} needs {'a value for ' * (entry is not None)}{key!r}")
        return None

    def tell(self, key: str, message: str) -> None:
        """Notes a mistake at a key, or at the map if it lacks the key."""
        if self._node is not None:
            self.reader.tell(self._found[key][0] if key in self._found else self._node, message)

    def _named(self, key: str) -> str:
        return shown(self._found[key][0])

    def part(self, key: str, keys: str) -> "FieldMap":
        return FieldMap(self.reader, self.node(key), repr(key), keys)

    def name(self, key: str, *, needed: bool = False, most: int = WORKFLOW_NAME_BYTES_MAX) -> str:
        node = self.node(key, needed=needed)
        return "" if node is None else self.reader.name(node, self._named(key), most)

    def text(self, key: str) -> str:
        node = self.node(key)
        return "" if node is None else self.reader.text(node, self._named(key)) or ""

    def choice(self, key: str, choices: Sequence[str]) -> str:
        """The first choice is the default. Hyphens and underscores are the same."""
        node = self.node(key)
        if node is None:
            return choices[0]
        text = node.value if isinstance(node.value, str) else ""
        for choice in choices:
            if choice.replace("-", "_") == text.replace("-", "_"):
                return choice
        advice = self.reader.advice(text, choices)
        self.reader.tell(node, f"{self._named(key)} cannot be {shown(node)}; {advice}")
        return choices[0]

    def count(self, key: str, default: int, least: int = 1, most: int = COUNT_MAX) -> int:
        node = self.node(key)
        if node is None:
            return default
        if isinstance(node.value, str) and _WHOLE.fullmatch(node.value):
            number = int(node.value.replace("_", ""))
            if least <= number <= most:
                return number
        self.refuse(key, f"a whole number from {least} to {most}")
        return default

    def ms(self, key: str, default: int, least: int = 0) -> int:
        node = self.node(key)
        if node is None:
            return default
        is_short = isinstance(node.value, str) and len(node.value) < 60
        amount = amount_of(node.value) if is_short else None
        # A fraction is more likely seconds, or thousands with a dot, than a part of a millisecond.
        is_fraction = isinstance(node.value, str) and "." in node.value and node.value[-1].isdigit()
        if amount is not None and least <= amount <= MS_MAX and not is_fraction:
            return round(amount)
        self.refuse(key, f"whole milliseconds or a time such as 30s or 2h, {least} ms to 3650d")
        return default

    def share(self, key: str, default: float) -> float:
        node = self.node(key)
        try:
            number = default if node is None else float(str(node.value))
        except ValueError:
            number = 0
        if 0 < number <= 1:
            return number
        self.refuse(key, "a number above 0 and at most 1")
        return default

    def flag(self, key: str) -> bool:
        node = self.node(key)
        if node is None:
            return False
        if isinstance(node.value, str) and node.value.lower() in _FLAGS:
            return _FLAGS[node.value.lower()]
        self.refuse(key, "true or false")
        return False

    def refuse(self, key: str, wanted: str) -> None:
        node = self._found[key][1]
        self.reader.tell(node, f"{self._named(key)} must be {wanted}, but is {shown(node)}")

    def items(self, key: str, most: int) -> list[Node]:
        node = self.node(key)
        if node is None:
            return []
        if not isinstance(node.value, list):
            self.refuse(key, "a list")
            return []
        self._limit(key, len(node.value), most)
        return node.value

    def names(self, key: str, most: int) -> list[str]:
        return [self.reader.name(each, f"an item of {key!r}") for each in self.items(key, most)]

    def entries(self, key: str, most: int) -> Iterator[tuple[str, Node, Node]]:
        """The names, keys and values of a map whose keys the user has chosen."""
        node = self.node(key)
        if node is None:
            return
        if not isinstance(node.value, dict):
            self.refuse(key, "a map keyed by name")
            return
        self._limit(key, len(node.value), most)
        for name, (written, value) in node.value.items():
            self.reader.name(Node(written.line, written.column, name), f"a name in {key!r}")
            yield name, written, value

    def _limit(self, key: str, count: int, most: int) -> None:
        if count > most:
            self.tell(key, f"{self._named(key)} has {count} entries: at most {most} are allowed")
