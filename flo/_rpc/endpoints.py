"""Parses addresses of nodes."""

from typing import NamedTuple

from flo.exceptions import InvalidEndpointError

ENDPOINTS_MAX = 64
_SCHEMES = ("flo", "flos")


class Endpoint(NamedTuple):
    """A node's client address. Its `str()` is used for comparison and display.

    With port 0, `host` is a directory that `FloClient.open` has opened.
    """

    host: str
    port: int

    def __str__(self) -> str:
        if not self.port:
            return self.host
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


def parse_endpoint(text: str) -> Endpoint:
    """Reads `host:port`, `[ipv6]:port`, also after a scheme. Raises InvalidEndpointError."""
    address = _without_scheme(text.strip())
    host, separator, port = address.rpartition(":")
    if not separator or not host:
        raise InvalidEndpointError(f"endpoint {text!r} is not of the form host:port")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    elif ":" in host:
        raise InvalidEndpointError(
            f"endpoint {text!r} is ambiguous: write an IPv6 host in brackets, as in [::1]:9000"
        )
    if not port.isascii() or not port.isdigit() or not 1 <= int(port[:6]) <= 65_535:
        raise InvalidEndpointError(f"endpoint {text!r} has port {port!r}: it must be 1 to 65535")
    return Endpoint(host, int(port))


def parse_endpoints(text: str) -> tuple[Endpoint, ...]:
    """Parses endpoints separated by commas, and removes duplicates.

    A scheme before the first one applies to all. Raises InvalidEndpointError.
    """
    if not isinstance(text, str):
        raise InvalidEndpointError(
            f"invalid endpoint {text!r}: expected text, such as 'one:9000,two:9000'"
        )
    parts = _without_scheme(text.strip()).split(",")
    if len(parts) > ENDPOINTS_MAX:
        raise InvalidEndpointError(
            f"got {len(parts)} endpoints: at most {ENDPOINTS_MAX} are allowed"
        )
    return tuple(dict.fromkeys(parse_endpoint(part) for part in parts))


def asks_for_tls(text: str) -> bool:
    """Whether one of these endpoints has the scheme flos://, which then holds for all."""
    return any(part.strip().lower().startswith("flos://") for part in text.split(","))


def _without_scheme(text: str) -> str:
    if "@" in text:
        # It is not shown, as it may hold a key.
        raise InvalidEndpointError(
            "an endpoint must not contain a user or password: write host:port, and pass an API "
            "key with key= or FLO_KEY"
        )
    scheme, separator, rest = text.partition("://")
    if not separator:
        return text
    if scheme.lower() not in _SCHEMES:
        raise InvalidEndpointError(
            f"endpoint {text!r} has scheme {scheme}://: write flo://host:port or host:port, or"
            " flos://host:port for TLS"
        )
    return rest.split("/", 1)[0] if "," not in rest else rest
