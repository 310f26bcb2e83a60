"""Origins and host names, as settings give them."""

_DEFAULT_PORTS = {"http": ":80", "https": ":443"}


def checked_origin(origin: str) -> str:
    """The origin as browsers send it. Raises ValueError."""
    scheme, _, authority = origin.lower().removesuffix("/").partition("://")
    if scheme not in _DEFAULT_PORTS or not _is_plain(authority, ":[]"):
        raise ValueError(
            f"{origin!r} is not a valid origin: pass scheme, host and port without a path or a "
            'wildcard, such as "http://localhost:5173"'
        )
    return f"{scheme}://{authority.removesuffix(_DEFAULT_PORTS[scheme])}"


def checked_host(host: str) -> str:
    """The name as it is compared. Raises ValueError."""
    if not is_host_name(host):
        raise ValueError(
            f"{host!r} is not a valid host name: write it without scheme, port or wildcard, such "
            'as "flo.example"'
        )
    return host.lower().removesuffix(".")


def is_host_name(text: str) -> bool:
    return _is_plain(text, "")


def _is_plain(text: str, extra: str) -> bool:
    return text.isascii() and bool(text) and all(c.isalnum() or c in f"-._{extra}" for c in text)
