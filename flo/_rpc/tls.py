"""TLS to nodes: the client's context, and the words for what can go wrong.

`ssl` is imported only where it is used, as Python can be built without it.
"""

from typing import TYPE_CHECKING

from flo.exceptions import ValidationError

if TYPE_CHECKING:
    from ssl import SSLContext

USE_TLS = "connect with flos:// or tls=True (--tls)"
_USE_NO_TLS = "connect without flos:// and tls (--tls), or configure [tls] on the node"
_CLIENT_CERTIFICATE = (
    "if the node has client_ca, pass a client certificate signed by that CA (--tls-cert and "
    "--tls-key, or load_cert_chain of an ssl.SSLContext)"
)
_WRONG_NAME = (62, 64)
"""OpenSSL's codes for a certificate of another host name or IP address."""
_OUT_OF_DATE = (9, 10)
_NO_TLS = ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "UNKNOWN_PROTOCOL")


def context_of(tls: object, *, is_asked_for: bool) -> "SSLContext | None":
    """None for plain connections. `is_asked_for`: the endpoint says flos://. Raises
    ValidationError."""
    if tls is None or tls is False:
        if not is_asked_for:
            return None
        tls = True
    import ssl

    if tls is True:
        return ssl.create_default_context()
    if not isinstance(tls, ssl.SSLContext):
        raise ValidationError(
            f"tls: expected True or an ssl.SSLContext, not a {type(tls).__name__}; for a private "
            "CA, use ssl.create_default_context(cafile=...)"
        )
    if tls.protocol == ssl.PROTOCOL_TLS_SERVER:
        raise ValidationError(
            "the ssl.SSLContext passed as tls is a context for servers: use "
            "ssl.create_default_context()"
        )
    return tls


class UntrustedCertificateError(OSError):
    """The node's certificate failed verification."""


def handshake_error(error: OSError) -> OSError | None:
    """The error to raise for a failed TLS handshake; None if `error` has another cause."""
    import ssl

    problem = _handshake_problem(error)
    if isinstance(error, ssl.SSLCertVerificationError):
        return UntrustedCertificateError(problem)
    return None if problem is None else OSError(problem)


def _handshake_problem(error: OSError) -> str | None:
    """Why TLS could not be begun, and the remedy; None if the error has another cause."""
    import ssl

    if isinstance(error, ssl.SSLCertVerificationError):
        remedy = "specify its CA with --tls-ca, or tls=ssl.create_default_context(cafile=...)"
        if error.verify_code in _WRONG_NAME:
            remedy = (
                "connect with a host name that the certificate lists, or add this host name to it"
            )
        elif error.verify_code in _OUT_OF_DATE:
            remedy = "renew the certificate, or check this machine's clock"
        why = error.verify_message.rstrip(".")
        return f"the node's certificate is not trusted: {why}; {remedy}"
    if isinstance(error, ConnectionResetError | ssl.SSLEOFError):
        return (
            f"the node ended the TLS handshake: if it has no TLS, {_USE_NO_TLS}; "
            f"{_CLIENT_CERTIFICATE}"
        )
    if not isinstance(error, ssl.SSLError):
        return None
    if error.reason in _NO_TLS:
        return f"the node does not speak TLS: {_USE_NO_TLS}"
    return f"the TLS handshake failed: {error.reason or error}; {_CLIENT_CERTIFICATE}"


def silent_end_advice(*, is_encrypted: bool) -> str:
    """For a connection that the node has ended without a word."""
    return _CLIENT_CERTIFICATE if is_encrypted else f"if the node has TLS, {USE_TLS}"
