"""Converts records, ids and options of streams to the wire format and back."""

from collections.abc import Iterable, Sequence

from flo._validation.batches import batches_of
from flo._validation.checks import age_s_of, ms_within_if_given, within, within_if_given
from flo._validation.names import decode_key, encode_text
from flo._validation.payloads import payload_of
from flo.exceptions import ValidationError
from flo.stream_types import (
    LAST_ID,
    StorageTier,
    StreamAlterOptions,
    StreamClaimResult,
    StreamCreateOptions,
    StreamGroupConfigureOptions,
    StreamGroupCreateOptions,
    StreamID,
    StreamItem,
    StreamReadResult,
    StreamRecord,
)
from flo.wire.limits import (
    GROUP_DELIVERIES_MAX,
    GROUP_IDS_MAX,
    GROUP_STANDBYS_MAX,
    LEASE_MS_MAX,
    READ_LIMIT_MAX,
    RETENTION_AGE_S_MAX,
    RETENTION_MAX,
    STREAM_PARTITIONS_MAX,
)
from flo.wire.messages import stream as wire
from flo.wire.messages.core import Result
from flo.wire.messages.group import Claimed, GroupSettings
from flo.wire.messages.stream import StreamId

_COUNT_DEFAULT = 100
_KEY_BYTES_MAX = 255
_BINARY = (bytes, bytearray, memoryview)


def item_of(item: StreamItem, partition_key: str | bytes | None) -> wire.KeyedItem:
    """Checks and converts one record to append; `partition_key` counts unless it has its own."""
    headers = item.headers or {}
    key = partition_key if item.partition_key is None else item.partition_key
    return wire.KeyedItem(
        payload_of(item.payload),
        tuple(
            (encode_text(name, "header name"), encode_text(value, "header value"))
            for name, value in headers.items()
        ),
        _key_of(key, "partition_key"),
        _key_of(item.dedup_key, "dedup_key") or None,
    )


def appends_of(
    namespace: bytes, stream: bytes, items: Sequence[wire.KeyedItem], partition: int | None
) -> list[wire.StreamAppend] | list[wire.StreamAppendKeyed]:
    """The requests for these records: plain ones, which every node knows, if they can say it."""
    key = items[0].partition_key if items else None
    if any(item.dedup_key or item.partition_key != key for item in items):
        batches = batches_of(items, _keyed_size_of)
        return [wire.StreamAppendKeyed(namespace, stream, each, partition) for each in batches]
    plain = batches_of([wire.StreamItem(item.payload, item.headers) for item in items], _size_of)
    return [wire.StreamAppend(namespace, stream, each, partition, key) for each in plain]


def single_batch(items: Sequence[wire.KeyedItem]) -> tuple[wire.KeyedItem, ...]:
    """The records of a conditional append, which cannot be split."""
    if len(batches_of(items, _keyed_size_of)) != 1:
        raise ValidationError(
            "a batch with expected_last_id is atomic: pass 1 to 1,000 records, of 512 KiB in all"
        )
    return tuple(items)


def appended_ids(result: Result, count: int) -> list[StreamID]:
    """Converts the response to an append of so many records."""
    if isinstance(result, wire.AppendedKeyed):
        pairs = zip(result.ids, result.repeated, strict=True)
        return [StreamID(*of, repeated=repeated) for of, repeated in pairs]
    assert isinstance(result, wire.Appended)
    time, sequence = result.id
    return [StreamID(time, sequence + place) for place in range(count)]


def records_of(records: Iterable[wire.StreamRecord]) -> list[StreamRecord]:
    """Converts the records of a response."""
    return [
        StreamRecord(
            StreamID(*record.id, record.token),
            StorageTier.WARM if record.tier else StorageTier.HOT,
            decode_key(record.stream),
            record.payload,
            _headers_of(record.headers),
            record.partition,
            record.lane,
        )
        for record in records
    ]


def read_result(result: Result) -> StreamReadResult:
    """Converts the response to a read."""
    assert isinstance(result, wire.Records)
    return StreamReadResult(records_of(result.records))


def claim_result(result: Result) -> StreamClaimResult:
    """Converts the response to a claim, or to a list of dead letters."""
    assert isinstance(result, Claimed)
    found = records_of(result.records)
    if result.cursor is None:
        return StreamClaimResult(found, LAST_ID, done=True)
    return StreamClaimResult(found, id_of(result.cursor))


def id_of(place: StreamId) -> StreamID:
    return StreamID(place.timestamp_ms, place.sequence)


def wire_id(place: StreamID | None) -> StreamId | None:
    """Converts an optional id."""
    return None if place is None else place_of(place)


def place_of(place: StreamID) -> StreamId:
    try:
        return StreamId(place.timestamp_ms, place.sequence)
    except AttributeError:
        raise _no_id(place) from None


def ids_of(ids: Iterable[StreamID]) -> tuple[StreamID, ...]:
    """Checks a list of ids."""
    if isinstance(ids, StreamID | str):
        raise ValidationError(f"ids: expected a list, such as [{ids}]")
    try:
        found = tuple(ids)
    except TypeError:
        raise ValidationError("ids: expected a list, such as [record.id]") from None
    within("number of ids", len(found), 0, GROUP_IDS_MAX)
    for each in found:
        if not isinstance(each, StreamID):
            raise _no_id(each)
    return found


def _no_id(given: object) -> ValidationError:
    if isinstance(given, str):
        return ValidationError(
            f"id of {given!r}: convert the string with StreamID.parse({given!r})"
        )
    return ValidationError(
        f"id: expected a StreamID, such as record.id, not a {type(given).__name__}"
    )


def wire_ids(ids: Iterable[StreamID]) -> tuple[StreamId, ...]:
    """Checks and converts a list of ids."""
    return tuple(map(place_of, ids_of(ids)))


def records_limit(count: int | None) -> int:
    """Checks the maximum number of records to return."""
    if count is None:
        return _COUNT_DEFAULT
    return within("count", count, 1, READ_LIMIT_MAX)


def partition_of(partition: int | None) -> int | None:
    """Checks a partition number."""
    return within_if_given("partition", partition, 0, STREAM_PARTITIONS_MAX - 1)


def retention_of(options: StreamCreateOptions | StreamAlterOptions) -> wire.Retention:
    """Checks and converts the limits of a stream."""
    return wire.Retention(
        within_if_given("max_len", options.max_len, 0, RETENTION_MAX),
        age_s_of("max_age_seconds", options.max_age_seconds, 0, RETENTION_AGE_S_MAX),
        within_if_given("max_bytes", options.max_bytes, 0, RETENTION_MAX),
    )


def settings_of(
    options: StreamGroupCreateOptions | StreamGroupConfigureOptions,
) -> GroupSettings:
    """Checks and converts the settings of a group."""
    return GroupSettings(
        ms_within_if_given("ack_timeout_ms", options.ack_timeout_ms, 0, LEASE_MS_MAX),
        within_if_given("max_deliver", options.max_deliver, 0, GROUP_DELIVERIES_MAX),
        within_if_given("max_standbys", options.max_standbys, 0, GROUP_STANDBYS_MAX),
    )


def _headers_of(headers: wire.Headers) -> dict[str, str] | None:
    if not headers:
        return None
    return {name.decode(): value.decode() for name, value in headers}


def _key_of(key: str | bytes | None, what: str) -> bytes | None:
    if key is None:
        return None
    encoded = bytes(key) if isinstance(key, _BINARY) else encode_text(key, what)
    if len(encoded) > _KEY_BYTES_MAX:
        raise ValidationError(f"{what} of {len(encoded)} bytes: at most {_KEY_BYTES_MAX} allowed")
    return encoded


def _keyed_size_of(item: wire.KeyedItem) -> int:
    return _size_of(item) + len(item.partition_key or b"") + len(item.dedup_key or b"")


def _size_of(item: wire.StreamItem | wire.KeyedItem) -> int:
    return len(item.payload) + sum(len(name) + len(value) for name, value in item.headers)
