"""Finds the handler of a request, and its environment."""

import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple
from urllib.parse import parse_qsl, unquote

from cluster.engine.ironflow import catalog
from cluster.engine.ironflow.calls import ApiError, Route, invalid, not_found
from cluster.engine.ironflow.catalog import ANY, WEBSOCKET
from cluster.engine.ironflow.errors import enterprise_only
from flo.wire.limits import NAMESPACE_BYTES_MAX

CONNECT_PREFIX = "/ironflow.v1."

_ENVIRONMENT = re.compile(rf"[A-Za-z0-9][A-Za-z0-9_.-]{{0,{NAMESPACE_BYTES_MAX - 1}}}")
_ENVIRONMENT_HEADERS = ("x-ironflow-environment-id", "x-ironflow-environment")


class RouteMatch(NamedTuple):
    name: str
    """The call, as the catalog writes it."""
    route: Route | None
    area: catalog.ApiEndpointGroup | None = None
    """Of a call without a handler."""

    def unimplemented(self) -> ApiError:
        assert self.area is not None
        what = f"{self.name.removeprefix(f'{ANY} ')} ({self.area.name})"
        if self.area.instead:
            return enterprise_only(what, self.area.instead)
        message = (
            f"Flo does not support {what}: see docs/compatibility/ironflow.md for the supported API"
        )
        return ApiError("unimplemented", message)


class Router:
    """Of two patterns that fit, the one with the earlier fixed part wins."""

    def __init__(self, routes: Sequence[Route]) -> None:
        targets = [RouteMatch(catalog.call_of(route), route) for route in routes]
        targets += [RouteMatch(call, None, area) for call, area in catalog.missing(routes).items()]
        self._fixed: dict[tuple[str, str], RouteMatch] = {}
        self._patterns: dict[str, list[tuple[re.Pattern[str], str, RouteMatch]]] = {}
        for target in sorted(targets, key=_precedence):
            verb, _, pattern = target.name.partition(" ")
            if not pattern:
                verb, pattern = "POST", CONNECT_PREFIX + target.name
            if verb != ANY and "{" not in pattern:
                self._fixed[verb, pattern] = target
            entry = _compiled(pattern, is_group=verb == ANY), verb, target
            self._patterns.setdefault(_group(pattern), []).append(entry)

    def find(self, verb: str, path: str) -> tuple[RouteMatch, dict[str, str]]:
        """The target, and the parts that its pattern names. `path` is not decoded yet. Raises
        ApiError."""
        if (fixed := self._fixed.get((verb, path))) is not None:
            return fixed, {}
        verbs = []
        for pattern, its_verb, target in self._patterns.get(_group(path), ()):
            if found := pattern.fullmatch(path):
                if its_verb in (verb, ANY):
                    return target, {name: _decoded(t) for name, t in found.groupdict().items()}
                verbs.append(its_verb)
        if not verbs:
            raise not_found(f"unknown Ironflow API path {path!r:.200}: check the path and the port")
        takes = " or ".join(dict.fromkeys(verbs))
        status = 426 if takes == WEBSOCKET else 405
        raise ApiError(
            "invalid_argument",
            f"method {verb} is not allowed for {path!r:.200}: use {takes}",
            status=status,
        )


def query_of(text: bytes) -> dict[str, str]:
    """Raises ApiError."""
    try:
        return dict(parse_qsl(text.decode(), keep_blank_values=True, errors="strict"))
    except UnicodeDecodeError:
        raise invalid("the query string is not valid percent-encoded UTF-8") from None


def namespace_of(
    headers: Mapping[str, str], query: Mapping[str, str], home: bytes | None = None
) -> bytes:
    """That of the environment which a request names, or else `home`. Raises ApiError."""
    unnamed = "default" if home is None else home.decode(errors="replace")
    given = [*map(headers.get, _ENVIRONMENT_HEADERS), query.get("env")]
    name, *others = {each.removeprefix("env_") for each in given if each} or (unnamed,)
    if others:
        raise invalid(
            f"the request specifies two environments, {name!r:.80} and {others[0]!r:.80}: specify "
            "only one"
        )
    return checked_environment(name).encode()


def is_environment(name: str) -> bool:
    return _ENVIRONMENT.fullmatch(name) is not None


def checked_environment(name: str) -> str:
    """Raises ApiError."""
    if not is_environment(name):
        raise invalid(
            f"invalid environment {name!r:.80}: use 1 to {NAMESPACE_BYTES_MAX} letters, digits, "
            "'_', '.' or '-', starting with a letter or digit"
        )
    return name


def _group(path: str) -> str:
    return path[8:].partition("/")[0] if path.startswith("/api/v1/") else ""


def _precedence(target: RouteMatch) -> list[int]:
    parts = target.name.partition(" ")[2].split("/")
    ranks = [part.startswith("{") + part.endswith("*}") for part in parts]
    return [*ranks, 3] if target.name.startswith(ANY) else ranks


def _compiled(pattern: str, *, is_group: bool) -> re.Pattern[str]:
    parts = [
        f"(?P<{part.strip('{*}')}>{'.+' if part.endswith('*}') else '[^/]+'})"
        if part.startswith("{")
        else re.escape(part)
        for part in pattern.split("/")
    ]
    return re.compile("/".join(parts) + ("(?:/.*)?" if is_group else ""))


def _decoded(part: str) -> str:
    try:
        return unquote(part, errors="strict")
    except UnicodeDecodeError:
        raise invalid(f"the path segment {part!r:.80} is not valid percent-encoded UTF-8") from None
