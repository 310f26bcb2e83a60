"""Endpoints: the engine posts the tasks of a function to a URL, so that no worker has to poll.

An endpoint is a system key in the function's home, and has an entry in that partition's registry.
"""

import json
import socket
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from typing import NamedTuple
from urllib.parse import urlsplit

from flo._validation.checks import within
from flo.exceptions import ConflictError, ValidationError
from flo.functions._store import system_keys as system
from flo.functions._store.followers import TriggerRegistryEntry, entry_of, set_entry
from flo.functions._store.gateway import Gateway
from flo.wire.limits import TTL_MS_MAX
from flo.wire.messages.engine import SystemKeyChange
from flo.wire.messages.engine_terms import system_key

URL_CHARACTERS_MAX = 2048
IRONFLOW, FLO = "ironflow", "flo"

_NAT64 = ip_network("64:ff9b::/96")
_METADATA_OF_EC2 = ip_network("fd00:ec2::/32")
"""It does for IPv6 what a link-local address does for IPv4."""


class HttpEndpointConfig(NamedTuple):
    url: str
    dialect: str = IRONFLOW
    timeout_ms: int = 0
    """The longest time of a call; 0 for that of the dialect."""
    version: int | None = None
    """It gets no run of a higher version; None for any."""
    spread: bool = False
    """The function has runs in all partitions."""
    reads_large: bool = False
    """It knows the higher limits of runs."""
    orders_messages: bool = False


def endpoint_key(function: bytes) -> bytes:
    return system_key(function, b"endpoint")


async def endpoint_of(gateway: Gateway, function: bytes) -> HttpEndpointConfig | None:
    row = await system.get(gateway, gateway.home(function), endpoint_key(function))
    return (
        None
        if row is None
        else HttpEndpointConfig(*json.loads(row.value)[: len(HttpEndpointConfig._fields)])
    )


async def set_endpoint(
    gateway: Gateway, function: bytes, endpoint: HttpEndpointConfig | None
) -> None:
    """Sets the endpoint of a function, or removes it with None; may be repeated.

    Raises ValidationError.
    """
    if endpoint is not None:
        check_url(endpoint.url)
        within("timeout_ms", endpoint.timeout_ms, 0, TTL_MS_MAX)
    value = None if endpoint is None else json.dumps(endpoint).encode()
    while True:
        with suppress(ConflictError):
            return await _set(gateway, function, value)


async def _set(gateway: Gateway, function: bytes, value: bytes | None) -> None:
    slot, key = gateway.home(function), endpoint_key(function)
    followed = TriggerRegistryEntry(gateway.namespace, function, is_endpoint=True)
    # The entry is read first and written last, so that of two callers one begins again.
    entry = await entry_of(gateway, slot, followed)
    row = await system.get(gateway, slot, key)
    is_changed = value != (None if row is None else row.value)
    if is_changed:
        expected = {key: 0 if row is None else row.version}
        await system.commit(gateway, slot, expected, (SystemKeyChange(key, value),))
    if is_changed or value != (None if entry is None else entry.value):
        await set_entry(gateway, slot, followed, value, 0 if entry is None else entry.version)


def check_url(url: str) -> None:
    """Looks up no name: the engine checks each address when it connects. Raises ValidationError."""
    if mistake := _mistake_of(url):
        raise ValidationError(f"the URL of an endpoint {mistake}")


def _mistake_of(url: object) -> str | None:
    example = "expected a URL such as https://shop.example/flo"
    if not isinstance(url, str) or not url:
        return f"is {url!r:.80}: {example}"
    if len(url) > URL_CHARACTERS_MAX:
        return f"has {len(url)} characters: at most {URL_CHARACTERS_MAX} allowed"
    if not url.isprintable() or " " in url or "\\" in url:
        return "contains a space, a backslash or a control character: percent-encode it"
    try:
        parts = urlsplit(url)
        host, port = (parts.hostname or "").encode("idna").decode(), parts.port
    except ValueError as error:
        return f"cannot be read ({error!s:.120}): {example}"
    if "@" in parts.netloc:
        return (
            "contains a user or a password, which would be stored unencrypted: authenticate with "
            "a signing key instead"
        )
    if parts.scheme not in ("http", "https") or not host or port == 0:
        return f"is {url!r:.80}, and needs http or https and a host: {example}"
    if is_link_local(host):
        return f"names the link-local address {host}, which the engine never calls: {example}"
    return None


def is_link_local(host: str) -> bool:
    """Whether this is such an address, in any spelling. Clouds serve their credentials there."""
    address = _address_of(host)
    if isinstance(address, IPv6Address):
        if address.ipv4_mapped is None and address not in _NAT64:
            return address.is_link_local or address in _METADATA_OF_EC2
        address = IPv4Address(address.packed[-4:])
    return address is not None and address.is_link_local


def _address_of(host: str) -> IPv4Address | IPv6Address | None:
    with suppress(ValueError):
        return ip_address(host.partition("%")[0])
    with suppress(OSError, ValueError):  # Such as a single number, or octal ones.
        return IPv4Address(socket.inet_aton(host.rstrip(".")))
    return None
