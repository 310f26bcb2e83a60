"""Makes the OpenAPI document of the table of routes."""

from collections.abc import Iterable
from http import HTTPStatus

from flo._version import __version__
from flo.web._answers import JSON, PROBLEM, Document
from flo.web._inputs import REQUIRED, Field, JsonObjectInput, ListInput, Schema
from flo.web._route import ANY_KEY, NO_KEY, RawBody, Route
from flo.web._schemas import INTEGER, TEXT, record, told, words
from flo.wire.messages.access import RIGHT_NAMES

_PROBLEM = record(
    status=INTEGER,
    title=TEXT,
    code=told(TEXT, "A stable error code, such as cas_mismatch."),
    ran=told(words("no", "yes", "unknown"), "Whether the request took effect."),
    detail=TEXT,
)
_PROBLEMS = {
    "4XX": "The request was rejected and had no effect.",
    "5XX": (
        "503 and 507: the request had no effect. 504: its outcome is unknown. 501: this server "
        "does not support it."
    ),
}
_DENIALS = {
    "401": "The cluster needs an API key, and the request has no valid one.",
    "403": "The API key lacks the permission, or the request's origin is not allowed.",
    "429": (
        "This address sent too many invalid API keys or too many requests, or a configured limit "
        "was reached."
    ),
}
_SCHEME = {
    "type": "http",
    "scheme": "bearer",
    "description": "An API key. Optional unless the cluster requires API keys.",
}


def document_of(routes: Iterable[Route]) -> Document:
    paths: dict[str, Document] = {}
    for route in routes:
        paths.setdefault(route.path, {})[route.method.lower()] = _operation(route)
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "Flo",
            "version": __version__,
            "description": (
                "Names in URLs are percent-encoded. Length limits are in bytes, and the "
                "4,095-byte limit includes the namespace. A trailing `{key}` matches the rest of "
                "the path, including slashes."
            ),
        },
        "servers": [{"url": "."}],
        "paths": paths,
        "components": {"schemas": {"Problem": _PROBLEM}, "securitySchemes": {"key": _SCHEME}},
    }


def _operation(route: Route) -> Document:
    answers = {str(status): _answer(status, each) for status, each in route.others.items()}
    answers["200"] = _answer(200, route.answer)
    if route.answer_headers:
        answers["200"]["headers"] = {
            name: {"description": about, "schema": TEXT}
            for name, about in route.answer_headers.items()
        }
    problems = _PROBLEMS if route.needs == NO_KEY else _PROBLEMS | _DENIALS
    answers |= {
        status: _answer(0, RawBody(about, (PROBLEM,))) for status, about in problems.items()
    }
    found: Document = {
        "operationId": route.handler.__name__,
        "summary": route.summary,
        "description": _needs(route),
        "security": [] if route.needs == NO_KEY else [{"key": []}, {}],
        "tags": [route.group],
        "parameters": [
            *(_parameter(each, "path") for each in route.names),
            *(_parameter(each, "query") for each in route.parameters.values()),
            *(_parameter(each, "header") for each in route.headers),
        ],
        "responses": dict(sorted(answers.items())),
    }
    if isinstance(route.body, JsonObjectInput):
        found["requestBody"] = {"required": True, "content": {JSON: {"schema": route.body.schema}}}
    elif route.body is not None:
        found["requestBody"] = {"description": route.body.about, "content": _content(route.body)}
    return found


def _needs(route: Route) -> str:
    if route.needs in (NO_KEY, ANY_KEY):
        return "Needs no API key." if route.needs == NO_KEY else "Accepts any valid API key."
    where = "its namespace" if route.has_namespace else "all namespaces"
    return f"Needs the {RIGHT_NAMES[route.needs]} permission in {where}."


def _parameter(field: Field, place: str) -> Document:
    return {
        "name": field.name,
        "in": place,
        "description": field.about,
        "required": field.default is REQUIRED,
        "schema": field.schema,
        **({"explode": False} if isinstance(field.kind, ListInput) else {}),
    }


def _answer(status: int, answer: Schema | RawBody) -> Document:
    if not isinstance(answer, RawBody):
        return {"description": HTTPStatus(status).phrase, "content": {JSON: {"schema": answer}}}
    return {"description": answer.about, **({"content": _content(answer)} if answer.types else {})}


def _content(body: RawBody) -> Document:
    schemas = {JSON: {}, PROBLEM: {"$ref": "#/components/schemas/Problem"}}
    binary = {"type": "string", "format": "binary"}
    return {kind: {"schema": schemas.get(kind, binary)} for kind in body.types}
