"""Routes of API keys and the audit."""

from dataclasses import asdict

from flo._validation.names import decode_key
from flo.key_types import KeyChange, NewKey
from flo.web._answers import Document, cursor_of
from flo.web._inputs import REQUIRED, Choice, Duration, Field, Flag, Name, Pattern, Record
from flo.web._route import ANY_KEY, PAGE, Request, Routes
from flo.web._schemas import FLAG, INTEGER, TEXT, array, nullable, page, record, told, words
from flo.wire.limits import NAMESPACE_BYTES_MAX
from flo.wire.messages.access import ADMIN, KEY_NAME_BYTES_MAX, KEY_TTL_MS_MAX, RIGHT_NAMES, RIGHTS

_NAME = Field(
    "name",
    Pattern(
        "[A-Za-z0-9][A-Za-z0-9._-]*",
        f"up to {KEY_NAME_BYTES_MAX} letters, digits, dots, dashes and underscores, a letter or"
        " digit first",
        KEY_NAME_BYTES_MAX,
    ),
    "The name of the API key.",
    REQUIRED,
)
_REQUIRED = told(FLAG, "Whether requests need a key.")
_CHANGE = {
    "required": _REQUIRED,
    "unconfirmed": told(array(INTEGER), "The nodes that have not said that it is in force there."),
}
_RIGHT = record(allow=words(*RIGHTS), namespace=told(nullable(TEXT), "Null for all."))
_KEY = record(
    name=TEXT,
    **_RIGHT["properties"],
    created_ms=INTEGER,
    created_by=TEXT,
    expires_ms=told(nullable(INTEGER), "Null for never."),
    used_ms=told(nullable(INTEGER), "The last use that a running node remembers."),
)
_DEED = record(
    time_ms=INTEGER,
    who=told(TEXT, "The name of a key, or words in parentheses."),
    node=INTEGER,
    **dict.fromkeys(("address", "door", "action", "namespace", "name", "detail"), TEXT),
)

routes = Routes("Access", _NAME)


def _change(done: KeyChange | NewKey) -> Document:
    return {"required": done.required, "unconfirmed": done.unconfirmed}


@routes.add(
    "GET /v1/access",
    "Returns the request's own key and permissions, and whether keys are required.",
    answer=record(
        required=_REQUIRED,
        key=told(nullable(TEXT), "The name of the key; null without a known one."),
        rights=told(nullable(array(_RIGHT)), "Null outside a node: its client's key decides."),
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
    "Requires a key of every client, or opens the cluster to all.",
    body=Record(Field("required", Flag(), "Whether clients need a key.", REQUIRED)),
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
    "Creates an API key, which only this answer holds. From then on every client needs a key.",
    body=Record(
        _NAME,
        Field("allow", Choice(*RIGHTS), "Each permission includes those before it.", REQUIRED),
        Field("namespace", Name(NAMESPACE_BYTES_MAX), "The only one it reaches; without it, all."),
        Field("expires", Duration(KEY_TTL_MS_MAX, least_ms=1), "It ends after this time."),
        Field("keep_open", Flag(), "An open cluster keeps serving clients without a key.", False),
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
    "Revokes an API key, and ends its waiting requests.",
    answer=record(name=TEXT, **_CHANGE),
    is_global=True,
    right=ADMIN,
)
async def remove_api_key(request: Request) -> Document:
    (name,) = request.names
    return {"name": name, **_change(await request.client.keys.remove(name))}


@routes.add(
    "GET /v1/audit",
    "Lists what admins have done, newest first.",
    query=PAGE,
    answer=page("records", _DEED),
    is_global=True,
    right=ADMIN,
)
async def read_audit(request: Request) -> Document:
    args = request.args
    found = await request.client.keys.audit(limit=args["limit"], cursor=args["cursor"])
    return {"records": list(map(asdict, found.records)), "cursor": cursor_of(found.cursor)}
