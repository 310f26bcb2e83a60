"""History and JSON documents: a part of `client.kv`."""

import json
from collections.abc import Callable
from typing import cast

from flo._rpc.caller import Caller
from flo._util.counters import marked
from flo._validation.checks import options_of
from flo._validation.names import encode_key, encode_namespace, encode_text
from flo._validation.payloads import payload_of
from flo.argument_types import Duration, Payload
from flo.exceptions import NotFoundError, ProtocolError, ValidationError
from flo.types import GetJsonResult, HistoryOptions, KVJsonOptions, PutResult, VersionEntry
from flo.wire.limits import HISTORY_ENTRIES_MAX, JSON_PATH_BYTES_MAX
from flo.wire.messages.core import Stored, Value
from flo.wire.messages.kv import History, KvHistory, KvJsonDelete, KvJsonGet, KvJsonSet
from flo.wire.status import Reason


class DocumentOperations:
    """The operations on versions of a key, and on parts of its value."""

    def __init__(self, caller: Callable[[], Caller], namespace: bytes) -> None:
        self._caller = caller
        self._default_namespace = namespace

    async def history(
        self,
        key: str | bytes,
        options: HistoryOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> list[VersionEntry]:
        """Returns the last versions of a key, newest first; none if it was never written.

        A key keeps up to 64 versions before the current one, as many as fit in 64 KiB, unless its
        namespace has another bound. Those of a deleted key are kept for up to an hour.
        Large values can shorten the list.

        Example:
            await client.kv.put("price", b"10")
            await client.kv.put("price", b"12")
            for entry in await client.kv.history("price", HistoryOptions(limit=5)):
                print(entry.version, entry.at_ms, entry.value)
        """
        given = options_of(options, HistoryOptions)
        if not 1 <= given.limit <= HISTORY_ENTRIES_MAX:
            raise ValidationError(f"history limit of {given.limit}: 1 to {HISTORY_ENTRIES_MAX}")
        namespace = self._namespace(given.namespace)
        encoded = encode_key(namespace, key)
        caller = self._caller()
        try:
            history = await caller.call(
                KvHistory(namespace, encoded, given.limit),
                partition=caller.partition_of(namespace, encoded),
                timeout_ms=timeout_ms,
            )
        except NotFoundError:
            return []
        return [
            marked(VersionEntry(version, at_ms, value), is_counter=is_counter)
            for version, at_ms, value, is_counter in cast(History, history).entries
        ]

    async def json_get(
        self,
        key: str | bytes,
        path: str = "$",
        options: KVJsonOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> GetJsonResult[object] | None:
        """Reads a part of a JSON document; None when there is no such key, or nothing at the path.

        A path is `$`, then `.field`, `['field']` and `[index]` in any number. Raises
        BadRequestError when the value of the key is no JSON document.

        Example:
            await client.kv.json_set("user:7", "$", '{"name": "Ada", "tags": ["new"]}')
            found = await client.kv.json_get("user:7", "$.tags[0]")
            print(found.value)  # new
        """
        namespace = self._namespace(options_of(options, KVJsonOptions).namespace)
        encoded = encode_key(namespace, key)
        caller = self._caller()
        try:
            result = await caller.call(
                KvJsonGet(namespace, encoded, _path(path)),
                partition=caller.partition_of(namespace, encoded),
                timeout_ms=timeout_ms,
            )
        except NotFoundError as error:
            if error.reason is not Reason.NOT_FOUND:
                raise
            return None
        version, document, _ = cast(Value, result)
        return GetJsonResult(_parsed(document), version, document)

    async def json_set(
        self,
        key: str | bytes,
        path: str,
        json_value: Payload,
        options: KVJsonOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> PutResult:
        """Sets a part of a JSON document, and returns the new version. Text is JSON already; a dict
        or a list becomes JSON.

        `$` replaces the whole document or creates the key. Otherwise the key and the path must
        exist, except the last step: a new field, or the index after the last. The rest of the
        document stays byte for byte, as does its time to live; concurrent changes to different
        fields are all kept. Raises NotFoundError, and BadRequestError for invalid JSON, which names
        the line and the column.

        Example:
            await client.kv.json_set("user:7", "$", {"name": "Ada"})
            await client.kv.json_set("user:7", "$.name", '"Ada L."')
            await client.kv.json_set("user:7", "$.tags", '["new"]')
        """
        document = payload_of(json_value, "json_value")
        namespace = self._namespace(options_of(options, KVJsonOptions).namespace)
        encoded = encode_key(namespace, key)
        caller = self._caller()
        stored = await caller.call(
            KvJsonSet(namespace, encoded, _path(path), document),
            partition=caller.partition_of(namespace, encoded),
            is_write=True,
            timeout_ms=timeout_ms,
        )
        return PutResult(cast(Stored, stored).version or 0)

    async def json_del(
        self,
        key: str | bytes,
        path: str = "$",
        options: KVJsonOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> PutResult | None:
        """Deletes a part of a JSON document, and returns the new version.

        `$` deletes the key, and returns None. Raises NotFoundError if there is nothing at the path.

        Example:
            await client.kv.json_set("user:7", "$", '{"name": "Ada", "age": 36}')
            await client.kv.json_del("user:7", "$.age")
            print((await client.kv.json_get("user:7")).value)  # {'name': 'Ada'}
        """
        namespace = self._namespace(options_of(options, KVJsonOptions).namespace)
        encoded = encode_key(namespace, key)
        caller = self._caller()
        left = await caller.call(
            KvJsonDelete(namespace, encoded, _path(path)),
            partition=caller.partition_of(namespace, encoded),
            is_write=True,
            timeout_ms=timeout_ms,
        )
        version = cast(Stored, left).version
        return None if version is None else PutResult(version)

    def _namespace(self, override: str | None) -> bytes:
        return self._default_namespace if override is None else encode_namespace(override)


def _path(path: str) -> bytes:
    encoded = encode_text(path, "path")
    if len(encoded) > JSON_PATH_BYTES_MAX:
        raise ValidationError(f"path of {len(encoded)} bytes: at most {JSON_PATH_BYTES_MAX}")
    return encoded


def _parsed(document: bytes) -> object:
    try:
        value: object = json.loads(document)
    except ValueError as error:
        # A number with more digits than Python converts, which is still valid JSON.
        raise ProtocolError(f"the JSON in the answer cannot be read: {error}") from error
    return value
