"""Routes of API keys and the audit."""

from dataclasses import asdict

from flo._validation.names import decode_key
from flo.key_types import KeyChange, NewKey
from flo.web._answers import Document, cursor_of
from flo.web._inputs import (
    REQUIRED,
    BoolInput,
    ChoiceInput,
    DurationInput,
    Field,
    JsonObjectInput,
    NameInput,
    RegexInput,
)
from flo.web._route import ANY_KEY, PAGE, Request, Routes
from flo.web._schemas import FLAG, INTEGER, TEXT, array, nullable, page, record, told, words
from flo.wire.limits import NAMESPACE_BYTES_MAX
from flo.wire.messages.access import ADMIN, KEY_NAME_BYTES_MAX, KEY_TTL_MS_MAX, RIGHT_NAMES, RIGHTS

_NAME = Field(
    "name",
    RegexInput(
        "[A-Za-z0-9][A-Za-z0-9._-]*",
        f"up to {KEY_NAME_BYTES_MAX} letters, digits, dots, dashes and underscores, starting with "
        "a letter or digit",
        KEY_NAME_BYTES_MAX,
    ),
    "The name of the API key.",
    REQUIRED,
)
_REQUIRED = told(FLAG, "Whether requests require an API key.")
_CHANGE = {
    "required": _REQUIRED,
    "unconfirmed": told(
        array(INTEGER), "The ids of the nodes that have not yet confirmed the change."
    ),
}
_RIGHT = record(
    allow=words(*RIGHTS),
    namespace=told(nullable(TEXT), "The namespace of the permission; null for all namespaces."),
)
_KEY = record(
    name=TEXT,
    **_RIGHT["properties"],
    created_ms=INTEGER,
    created_by=TEXT,
    expires_ms=told(
        nullable(INTEGER), "The expiry time in Unix milliseconds; null if the key never expires."
    ),
    used_ms=told(
        nullable(INTEGER), "When the key was last used on any running node, in Unix milliseconds."
    ),
)
_DEED = record(
    time_ms=INTEGER,
    who=told(TEXT, "The caller's API key name, or a description in parentheses if it used no key."),
    node=INTEGER,
    **dict.fromkeys(("address", "door", "action", "namespace", "name", "detail"), TEXT),
)

routes = Routes("Access", _NAME)


def _change(done: KeyChange | NewKey) -> Document:
    return {"required": done.required, "unconfirmed": done.unconfirmed}


@routes.add(
    "GET /v1/access",
    "Returns the caller's API key name and permissions, and whether API keys are required.",
    answer=record(
        required=_REQUIRED,
        key=told(nullable(TEXT), "The API key's name; null if the request has no known key."),
        rights=told(
            nullable(array(_RIGHT)),
            "The caller's permissions. Null if this API is not hosted by a node: the API key of "
            "its own client then applies.",
        ),
    ),
    is_global=True,
    right=ANY_KEY,
)
async def get_access(request: Request) -> Document:
    if request.visitor is None:
        return {"required": False, "key": None, "rights": None}
    name, everywhere, single = request.visitor.rights()
    found = [(everywhere, None), *((right, decode_key(at)) for at, right in single.items())]
    rights = [{"allow": RIGHT_NAMES[right], "namespace": at} for right, at in found if right]
    return {"required": request.visitor.is_key_required, "key": name, "rights": rights}


@routes.add(
    "PUT /v1/access",
    "Turns API key authentication on or off for the cluster.",
    body=JsonObjectInput(
        Field("required", BoolInput(), "Whether clients must send an API key.", REQUIRED)
    ),
    answer=record(None, **_CHANGE),
    is_global=True,
    right=ADMIN,
)
async def require_keys(request: Request) -> Document:
    return _change(await request.client.keys.require(request.args["required"]))


@routes.add(
    "GET /v1/keys",
    "Lists the API keys, without their secrets.",
    answer=record(keys=array(_KEY), required=_REQUIRED),
    is_global=True,
    right=ADMIN,
)
async def list_api_keys(request: Request) -> Document:
    found = await request.client.keys.list()
    # Not `asdict`, which would stall the node for thousands of keys.
    keys = [{name: getattr(each, name) for name in _KEY["required"]} for each in found.keys]
    return {"keys": keys, "required": found.required}


@routes.add(
    "POST /v1/keys",
    "Creates an API key, shown only in this response. By default, all clients then need a key.",
    body=JsonObjectInput(
        _NAME,
        Field(
            "allow",
            ChoiceInput(*RIGHTS),
            "The permission to grant. Each one includes those listed before it.",
            REQUIRED,
        ),
        Field(
            "namespace",
            NameInput(NAMESPACE_BYTES_MAX),
            "Restricts the key to this namespace. Default: all namespaces.",
        ),
        Field(
            "expires",
            DurationInput(KEY_TTL_MS_MAX, least_ms=1),
            "The key expires after this duration. Default: never.",
        ),
        Field(
            "keep_open",
            BoolInput(),
            "If the cluster does not require API keys yet, keeps them optional.",
            False,
        ),
    ),
    answer=record(name=TEXT, key=TEXT, **_CHANGE),
    is_global=True,
    right=ADMIN,
)
async def create_api_key(request: Request) -> Document:
    args = request.args
    made = await request.client.keys.create(
        args["name"],
        args["allow"],
        namespace=args["namespace"],
        expires=args["expires"],
        keep_open=args["keep_open"],
    )
    return {"name": made.name, "key": made.key, **_change(made)}


@routes.add(
    "DELETE /v1/keys/{name}",
    "Revokes an API key and aborts its blocking requests.",
    answer=record(name=TEXT, **_CHANGE),
    is_global=True,
    right=ADMIN,
)
async def remove_api_key(request: Request) -> Document:
    (name,) = request.names
    return {"name": name, **_change(await request.client.keys.remove(name))}


@routes.add(
    "GET /v1/audit",
    "Lists the audit log of admin actions, newest first.",
    query=PAGE,
    answer=page("records", _DEED),
    is_global=True,
    right=ADMIN,
)
async def read_audit(request: Request) -> Document:
    args = request.args
    found = await request.client.keys.audit(limit=args["limit"], cursor=args["cursor"])
    return {"records": list(map(asdict, found.records)), "cursor": cursor_of(found.cursor)}
