"""Reads a client's API key and TLS files, for the command line and `FloClient.from_env`.

A `source` is the option or variable that has named the file. Everything raises ValidationError.
"""

from typing import TYPE_CHECKING

from flo._util.api_keys import looks_like_key
from flo._util.key_files import FILE_BYTES_MAX, read_lines
from flo.exceptions import ValidationError

if TYPE_CHECKING:
    from ssl import SSLContext


def key_from(key: str, source: str) -> str | None:
    # Imported late: `flo --help` needs this module, but not the protocol.
    from flo._rpc.auth import checked_key

    try:
        return checked_key(key)
    except ValidationError as error:
        raise ValidationError(f"{error} [{source}]") from error


def key_in_file(path: str, source: str) -> str | None:
    keys, comments = read_lines(read_key_file(path, source))
    if len(keys) > 1:
        raise ValidationError(
            f"{path} has {len(keys)} lines that are not comments: keep the one with the API key, "
            f"and begin the others with # [{source}]"
        )
    text = b" ".join(keys or comments).decode(errors="replace")
    if not keys and " " in text:
        raise ValidationError(
            f"{path} has only comments: put the API key on a line of its own [{source}]"
        )
    return key_from(text, f"{source}: {path}")


def read_key_file(path: str, source: str) -> bytes:
    try:
        with open(path, "rb") as file:
            content = file.read(FILE_BYTES_MAX + 1)
    except OSError as error:
        # A key in the place of its file must not get into a log.
        shown = "the file" if looks_like_key(path) else path
        raise ValidationError(f"cannot read {shown}: {error.strerror} [{source}]") from None
    if len(content.strip()) > FILE_BYTES_MAX:
        raise ValidationError(f"{path} is longer than {FILE_BYTES_MAX} bytes [{source}]")
    return content


def context_of_files(
    ca: str | None, certificate: str | None, key: str | None, sources: tuple[str, str, str]
) -> "SSLContext":
    """Without `ca` the system's authorities are trusted."""
    import ssl

    try:
        context = ssl.create_default_context(cafile=ca)
    except OSError as error:
        why = (
            "the file has no PEM certificate" if isinstance(error, ssl.SSLError) else error.strerror
        )
        raise ValidationError(f"cannot use {sources[0]} {ca}: {why}") from error
    try:
        if certificate is not None:
            # Without a password, OpenSSL would ask for one on the terminal.
            context.load_cert_chain(certificate, key, password="")
    except OSError as error:
        why = error.strerror
        if isinstance(error, ssl.SSLError):
            why = "a PEM certificate and its private key without a password are needed"
        files = f"{sources[1]} {certificate}" + f" with {sources[2]} {key}" * bool(key)
        raise ValidationError(f"cannot use {files}: {why}") from error
    return context
