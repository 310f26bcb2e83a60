"""Checks the arguments of key-value operations before they are sent."""

from collections.abc import Mapping

from flo._validation.checks import block_ms_of, ms_of, whole
from flo._validation.keywords import given_twice, merged
from flo.argument_types import Duration
from flo.exceptions import ValidationError
from flo.types import Condition, KVIncrOptions, PutOptions
from flo.wire.limits import TTL_MS_MAX
from flo.wire.messages.core import KvIncr, KvIncrTtl, KvPut

_CONDITIONS = tuple(Condition)


def put_with(namespace: bytes, key: bytes, value: bytes, options: PutOptions) -> KvPut:
    """The request of a put with options."""
    ttl_ms = None if options.ttl_ms is None else ttl_of(options.ttl_ms)
    # Otherwise a mistyped condition, such as "if_absent", would be no condition at all.
    if options.condition not in _CONDITIONS:
        raise ValidationError(f"invalid condition {options.condition!r}: expected a Condition")
    return KvPut(
        namespace,
        key,
        value,
        ttl_ms or None,
        options.condition == Condition.IF_ABSENT,
        options.condition == Condition.IF_PRESENT,
        cas_of(options.cas_version),
    )


def ttl_of(ttl_ms: Duration) -> int:
    """Checks a time to live."""
    ms = ms_of("ttl_ms", ttl_ms)
    if not 0 <= ms <= TTL_MS_MAX:
        raise ValidationError(f"ttl_ms of {ms}: must be 0 to {TTL_MS_MAX}")
    return ms


def cas_of(version: int | None) -> int | None:
    """Checks the version that a key must have."""
    if version is not None and not 0 <= version < 1 << 64:
        raise ValidationError(
            f"cas_version of {version}: expected the version that a get or a write returned, or 0"
        )
    return version


def incr_options(given: object, keywords: Mapping[str, object]) -> KVIncrOptions:
    """The second argument of `incr` is the amount, or an options object."""
    if given is None or isinstance(given, KVIncrOptions):
        return merged(given, KVIncrOptions, keywords)
    if "delta" in keywords:
        raise given_twice("delta", "the second argument")
    return merged(None, KVIncrOptions, {**keywords, "delta": given})


def incr_with(
    namespace: bytes, key: bytes, options: KVIncrOptions, txn: int | None = None
) -> KvIncr | KvIncrTtl:
    """The request of an increment: the plain one, which every node knows, if it can say it."""
    delta = delta_of(options.delta)
    if options.ttl_ms is not None and (ttl_ms := ttl_of(options.ttl_ms)):
        return KvIncrTtl(namespace, key, delta, ttl_ms, txn)
    return KvIncr(namespace, key, delta, None, txn)


def delta_of(delta: int) -> int:
    """Checks the amount to add to a counter."""
    whole("delta", delta)
    if not -(1 << 63) <= delta < 1 << 63:
        raise ValidationError(f"delta of {delta}: it must fit in 64 bits")
    return delta


def wait_ms_of(wait_ms: Duration) -> int:
    """Checks how long a get may block."""
    return block_ms_of(wait_ms, "wait_ms")
