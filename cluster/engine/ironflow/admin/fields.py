"""Checks the fields of requests about keys, projects and environments."""

import re

from cluster.engine.ironflow.calls import Call, Message, invalid
from cluster.engine.ironflow.http.routing import checked_environment
from cluster.engine.ironflow.values import field, load_object
from flo.wire.messages.engine_terms import ENGINE

_SNAKE_CASE = {
    "envId": "env_id",
    "expiresIn": "expires_in",
    "keepOpen": "keep_open",
    "projectId": "project_id",
    "roleIds": "role_ids",
    "toolScopes": "tool_scopes",
}
_CONTROL = re.compile(r"[\x00-\x08\x0b-\x1f\x7f\ud800-\udfff]")


def fields_of(call: Call) -> Message:
    """The body, in which a field may have either spelling. Raises ApiError."""
    body = load_object(call.body)
    for camel, snake in _SNAKE_CASE.items():
        value = body.pop(camel, None)
        if body.get(snake) is None and value is not None:
            body[snake] = value
        elif value not in (None, body.get(snake)):
            raise invalid(f"{camel} and {snake} have different values: set only one of them")
    return body


def text_of(body: Message, name: str, most: int) -> str | None:
    """None if the field is absent. Raises ApiError."""
    text = field(body, name, "")
    if len(text) > most or _CONTROL.search(text):
        raise invalid(
            f"{name} must be text of at most {most} characters, without control characters"
        )
    return None if body.get(name) is None else text


def environment_of(given: str) -> str:
    """The name of the environment with this id or name. Raises ApiError."""
    name = checked_environment(given.removeprefix("env_"))
    if name.encode() == ENGINE:
        raise invalid(
            f"the namespace {name!r} is reserved for the engine's own data: use another name"
        )
    return name
