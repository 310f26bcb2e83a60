"""Finds the route of a path. It reads the path as it was sent, so that `%2F` separates nothing."""

from collections.abc import Iterable
from typing import Any
from urllib.parse import quote

from flo.web._inputs import unquoted
from flo.web._route import Route


class _TrieNode:
    __slots__ = ("any", "fixed", "methods", "rest")

    def __init__(self) -> None:
        self.fixed: dict[bytes, _TrieNode] = {}
        self.any: _TrieNode | None = None
        self.rest: _TrieNode | None = None
        self.methods: dict[str, Route] = {}

    def after(self, segment: str) -> "_TrieNode":
        if segment == "{key}":
            self.rest = self.rest or _TrieNode()
            return self.rest
        if segment.startswith("{"):
            self.any = self.any or _TrieNode()
            return self.any
        return self.fixed.setdefault(segment.encode(), _TrieNode())


class Router:
    def __init__(self, routes: Iterable[Route]) -> None:
        self._root = _TrieNode()
        for route in routes:
            place = self._root
            for segment in route.path.split("/"):
                place = place.after(segment)
            place.methods[route.method] = route
            if route.method == "GET":
                place.methods["HEAD"] = route

    def find(self, path: bytes) -> tuple[dict[str, Route], list[bytes]]:
        """The routes of a path by method, none if it is unknown, and its parameters."""
        place = self._root
        names: list[bytes] = []
        segments = path.split(b"/")
        for at, segment in enumerate(segments):
            if (fixed := place.fixed.get(segment)) is not None:
                place = fixed
            elif place.rest is not None:
                names.append(unquoted(b"/".join(segments[at:])))
                return place.rest.methods, names
            elif place.any is not None and segment:
                names.append(unquoted(segment))
                place = place.any
            else:
                return {}, names
        return place.methods, names


def path_of(scope: dict[str, Any]) -> bytes:
    """The path as it was sent, without the prefix under which the application is mounted."""
    path: bytes = scope.get("raw_path") or quote(scope["path"]).encode()
    root: str = scope.get("root_path", "")
    if not root:
        return path
    prefix = root.rstrip("/").encode()
    segments = path.split(b"/")
    for count in range(1, min(len(segments), prefix.count(b"/") + 1) + 1):
        head = b"/".join(segments[:count])
        if unquoted(head) == prefix:
            return path[len(head) :]
    return path  # Some servers remove the prefix themselves.
