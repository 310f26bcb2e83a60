"""The HTTP routes, from the OpenAPI document."""

from collections.abc import Iterator

from flo.web._answers import JSON, Document
from flo.web._openapi import document_of
from flo.web._table import TABLE
from scripts.reference.markdown import code, paragraphs, prose, table


def routes() -> str:
    groups: dict[str, list[str]] = {}
    for path, methods in document_of(TABLE)["paths"].items():
        for method, operation in methods.items():
            parts = groups.setdefault(operation["tags"][0], [])
            parts += [f"#### `{method.upper()} {path}`", *_route(operation)]
    return paragraphs(
        part for name, parts in groups.items() for part in (f"### Routes: {name}", *parts)
    )


def _route(operation: Document) -> Iterator[str]:
    body = operation.get("requestBody", {})
    answer = operation["responses"]["200"]
    sentences = [operation["summary"], operation["description"]]
    if "description" in body:
        sentences.append(f"Body: {body['description']}")
    fields = _schema(answer).get("properties")
    sentences.append(f"Answer: {code(*fields)}." if fields else f"Answer: {answer['description']}")
    yield prose("\n".join(sentences))
    rows = [
        _row(each["name"], each["in"], each["description"], each["schema"], each["required"])
        for each in operation["parameters"]
        if each["in"] != "path" and each["name"] != "namespace"
    ]
    schema = _schema(body)
    rows += [
        _row(name, "body", "", each, name in schema.get("required", ()))
        for name, each in schema.get("properties", {}).items()
    ]
    yield table(("parameter", "in", "meaning"), rows)


def _schema(message: Document) -> Document:
    return message.get("content", {}).get(JSON, {}).get("schema", {})


def _row(name: str, place: str, about: str, schema: Document, is_required: bool) -> list[str]:
    notes = [about, schema.get("description", "")]
    if "enum" in schema:
        notes.append(f"One of {code(*schema['enum'])}.")
    most = schema.get("maxItems", schema.get("maximum"))
    if most is not None and most < 1 << 31:
        notes.append(f"At most {most:,}.")
    return [code(name), place, prose(" ".join(notes + ["Required."] * is_required))]
