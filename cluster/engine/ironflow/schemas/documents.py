"""Checks that a document is a JSON Schema.

The library compiles it in a process of its own: a few patterns can cost it seconds and gigabytes,
and nothing interrupts it.
"""

import asyncio
import subprocess
import sys

from cluster.engine.ironflow.calls import ApiContext, ApiError, invalid
from cluster.engine.ironflow.values import load

BYTES_MAX = 64 << 10
CPU_S_MAX = 2
MEMORY_BYTES_MAX = 512 << 20

_AT_ONCE = 2
_WAIT_S = 30
_PROGRAM = f"""
import sys
sys.path[:] = sys.argv[1:]
import contextlib, json, resource, jsonschema_rs

def refuse(uri):
    raise LookupError("Flo fetches no $ref; put its target under $defs")

limits = dict(CORE=0, CPU={CPU_S_MAX}, DATA={MEMORY_BYTES_MAX})
for name, most in limits.items():
    with contextlib.suppress(ValueError, OSError):
        resource.setrlimit(getattr(resource, "RLIMIT_" + name), (most, most))
try:
    jsonschema_rs.validator_for(json.loads(sys.stdin.buffer.read()), retriever=refuse)
except (ValueError, jsonschema_rs.ReferencingError) as error:
    place = "".join("/" + str(each) for each in getattr(error, "instance_path", ()))
    text = (place and "at " + place[:200] + ", ") + str(getattr(error, "message", error))[:500]
    sys.stdout.buffer.write(text.encode(errors="replace"))
"""
_ASSERTIONS = frozenset(
    (
        *("type", "enum", "const", "not", "oneOf", "$ref", "$dynamicRef", "$recursiveRef"),
        *("multipleOf", "maximum", "exclusiveMaximum", "minimum", "exclusiveMinimum"),
        *("maxLength", "minLength", "pattern", "maxItems", "minItems", "uniqueItems", "contains"),
        *("maxProperties", "minProperties", "required", "dependentRequired", "dependencies"),
    )
)
_WITH_SCHEMAS = (
    *("allOf", "then", "else", "items", "prefixItems", "additionalItems", "unevaluatedItems"),
    *("additionalProperties", "unevaluatedProperties", "propertyNames"),
)
_WITH_NAMED_SCHEMAS = ("properties", "patternProperties", "dependentSchemas")


class SchemaChecker:
    """A part of the site."""

    def __init__(self, _site: ApiContext) -> None:
        self._places = asyncio.Semaphore(_AT_ONCE)

    async def check(self, text: str) -> None:
        """Raises ApiError."""
        document = text.encode(errors="backslashreplace")
        if len(document) > BYTES_MAX:
            raise invalid(f"schema_json has {len(document)} bytes: at most {BYTES_MAX} are allowed")
        if not isinstance(load(document, "schema_json"), dict | bool):
            raise invalid(
                'schema_json is not a valid JSON Schema: expected an object such as {"type": '
                '"object"}'
            )
        await self._places.acquire()
        # The place is taken until the process ends, also if the caller leaves.
        compiling = asyncio.get_running_loop().run_in_executor(None, _compile, document)
        compiling.add_done_callback(self._ended)
        await asyncio.shield(compiling)

    def _ended(self, compiling: asyncio.Future[None]) -> None:
        self._places.release()
        compiling.exception()  # Otherwise the loop logs a refusal that nobody has awaited.


def asserts(schema: object) -> bool:
    """Whether a schema has a keyword that can refuse data. A sample payload has none."""
    if not isinstance(schema, dict):
        return schema is False or (isinstance(schema, list) and any(map(asserts, schema)))
    if any(schema[name] != [] or name == "enum" for name in _ASSERTIONS & schema.keys()):
        return True
    inner = [schema.get(name) for name in _WITH_SCHEMAS]
    for name in _WITH_NAMED_SCHEMAS:
        inner += schema[name].values() if isinstance(schema.get(name), dict) else ()
    choices = schema.get("anyOf")
    return asserts(inner) or (isinstance(choices, list) and all(map(asserts, choices)))


def _compile(document: bytes) -> None:
    command = [sys.executable, "-P", "-S", "-c", _PROGRAM, *map(str, sys.path)]
    try:
        done = subprocess.run(
            command, input=document, capture_output=True, timeout=_WAIT_S, check=False
        )
    except (subprocess.TimeoutExpired, OSError):
        raise ApiError("unavailable", "the node is too busy to check a schema: try again") from None
    if done.returncode < 0:
        raise invalid(
            f"schema_json takes more than {CPU_S_MAX} s or {MEMORY_BYTES_MAX >> 20} MiB to "
            "compile: use fewer regular expressions, or smaller repetition counts in them"
        )
    if done.returncode:
        raise RuntimeError(f"the schema validation process failed: {done.stderr[-1000:]!r}")
    if done.stdout:
        raise invalid(f"schema_json is not a valid JSON Schema: {done.stdout.decode()}")
