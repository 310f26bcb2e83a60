"""Short forms for the JSON Schemas of responses."""

from flo.web._inputs import Schema

TEXT: Schema = {"type": "string"}
INTEGER: Schema = {"type": "integer"}
NUMBER: Schema = {"type": "number"}
FLAG: Schema = {"type": "boolean"}


def nullable(schema: Schema) -> Schema:
    return {**schema, "type": [schema["type"], "null"]}


def told(schema: Schema, about: str) -> Schema:
    return {**schema, "description": about}


def words(*allowed: str) -> Schema:
    return {"type": "string", "enum": list(allowed)}


def array(item: Schema) -> Schema:
    return {"type": "array", "items": item}


def record(optional: dict[str, Schema] | None = None, /, **required: Schema) -> Schema:
    properties = {**required, **(optional or {})}
    return {"type": "object", "properties": properties, "required": list(required)}


def value(name: str) -> dict[str, Schema]:
    """The optional fields of a value."""
    return {
        name: TEXT,
        f"{name}_base64": told(
            TEXT, f"Base64, returned instead of `{name}` if the data is not valid UTF-8."
        ),
    }


def page(name: str, item: Schema) -> Schema:
    cursor = told(nullable(TEXT), "The cursor for the next page; null on the last page.")
    return record(None, **{name: array(item)}, cursor=cursor)
