"""The files of `[tls]`: what is in force, and how it follows when they change."""

import logging
import os
import ssl
import stat
import threading
from collections.abc import Iterable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, NamedTuple

from cluster.config.access import TlsConfig
from cluster.errors import StartError
from cluster.util.clock import Clock

logger = logging.getLogger("flo.node")

LOOK_S = 1.0
"""How often the files are read."""
SETTLE_S = 5.0
"""How long files may be unusable before that is a problem: they change one after the other."""
_HANGS_S = 30.0
FILE_BYTES_MAX = 1 << 20


class _InvalidTlsFileError(Exception):
    """The message names the file."""


class _LoadedCertificate(NamedTuple):
    content: tuple[bytes, ...]
    context: ssl.SSLContext
    begins_ms: int
    ends_ms: int

    def is_valid(self, now_ms: int) -> bool:
        return self.begins_ms <= now_ms <= self.ends_ms


class _ReloadingSslContext(ssl.SSLContext):
    """Hands each new connection to `current`.

    A context cannot forget an authority, nor the sessions that it has granted, so each change of
    the files makes a new one.
    """

    current: ssl.SSLContext
    alpn: tuple[str, ...] = ()

    def follow(self, context: ssl.SSLContext) -> None:
        if self.alpn:
            context.set_alpn_protocols(self.alpn)
        self.current = context

    def set_alpn_protocols(self, alpn_protocols: Iterable[str]) -> None:
        self.alpn = tuple(alpn_protocols)
        self.follow(self.current)

    def wrap_bio(self, *args: Any, **options: Any) -> ssl.SSLObject:  # noqa: ANN401
        return self.current.wrap_bio(*args, **options)

    def wrap_socket(self, *args: Any, **options: Any) -> ssl.SSLSocket:  # noqa: ANN401
        return self.current.wrap_socket(*args, **options)


class Certificates:
    """Reads the files at once, which blocks, and raises StartError if they cannot be used. Call
    `tick` often; later reads happen in a thread.

    A certificate that has ended is taken if no better one is in force: the other nodes need this
    one whatever its clients think of it.
    """

    def __init__(self, tls: TlsConfig, clock: Clock) -> None:
        self._tls = tls
        self._clock = clock
        try:
            self._in_force = _load(tls, _content(tls))
        except _InvalidTlsFileError as error:
            raise StartError(
                f"{error}.\nCorrect the file, or its path in [tls]; see "
                "docs/operate/security.md#tls"
            ) from error
        self._following = _ReloadingSslContext(ssl.PROTOCOL_TLS_SERVER)
        self._following.follow(self._in_force.context)
        self._found: _LoadedCertificate | str = self._in_force
        """What the latest read gave, or why it gave nothing. The thread writes nothing else."""
        self._reader: threading.Thread | None = None
        self._looked_at = self._fine_at = clock.monotonic()
        self.problem = ""
        """Why the files are not in force; empty if they are."""

    @property
    def context(self) -> ssl.SSLContext:
        """For a listener: each connection gets the files in force when it begins. Of its settings
        only `set_alpn_protocols` has an effect."""
        return self._following

    @property
    def ends_ms(self) -> int:
        """When the certificate in force ends, as Unix time."""
        return self._in_force.ends_ms

    def tick(self) -> None:
        """Puts in force what was read, and has the files read again. Never waits for a disk."""
        now = self._clock.monotonic()
        if now - self._looked_at < LOOK_S:
            return
        if self._reader is not None and self._reader.is_alive():
            if now - self._looked_at >= _HANGS_S:
                self.problem = f"reading {self._tls.certificate} or its key timed out"
            return
        self._looked_at = now
        problem = self._take(self._found)
        if not problem:
            self._fine_at = now
        self.problem = problem if now - self._fine_at >= SETTLE_S else ""
        # A daemon, as a file system that hangs must not keep the process from ending.
        reader = threading.Thread(target=self._read, name="flo-certificates", daemon=True)
        try:
            reader.start()
        except RuntimeError as error:
            self._found = f"cannot read {self._tls.certificate}: {error}"
        self._reader = reader

    def _take(self, found: _LoadedCertificate | str) -> str:
        if isinstance(found, str):
            return found
        if found is self._in_force:
            return ""
        now_ms, path = self._clock.wall_ms(), self._tls.certificate
        if self._in_force.is_valid(now_ms) and not found.is_valid(now_ms):
            if now_ms > found.ends_ms:
                return f"the certificate in {path} expired on {_shown(found.ends_ms)}"
            return f"the certificate in {path} is not valid before {_shown(found.begins_ms)}"
        self._in_force = found
        self._following.follow(found.context)
        logger.info(
            "the TLS files have changed: new connections use the reloaded certificate, valid "
            "until %s",
            _shown(found.ends_ms),
        )
        return ""

    def _read(self) -> None:
        try:
            content = _content(self._tls)
            for known in (self._in_force, self._found):
                if not isinstance(known, str) and known.content == content:
                    self._found = known
                    return
            self._found = _load(self._tls, content)
        except _InvalidTlsFileError as error:
            self._found = str(error)


def _content(tls: TlsConfig) -> tuple[bytes, ...]:
    """Contents are compared, as times and sizes of files miss changes."""
    paths = (tls.certificate, tls.key, tls.client_ca)
    return tuple(b"" if path is None else _bytes_of(path) for path in paths)


def _bytes_of(path: Path) -> bytes:
    try:
        if not stat.S_ISREG(os.stat(path).st_mode):
            raise _InvalidTlsFileError(f"{path} is not a regular file")
        with open(path, "rb") as file:
            content = file.read(FILE_BYTES_MAX + 1)
    except OSError as error:
        raise _InvalidTlsFileError(f"cannot read {path}: {error.strerror}") from error
    if len(content) > FILE_BYTES_MAX:
        raise _InvalidTlsFileError(f"{path} has more than {FILE_BYTES_MAX} bytes")
    return content


def _load(tls: TlsConfig, content: tuple[bytes, ...]) -> _LoadedCertificate:
    begins_ms, ends_ms = _validity(tls.certificate, content[0])
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_RENEGOTIATION
    _load_chain(context, tls)
    if tls.client_ca is not None:
        context.verify_mode = ssl.CERT_REQUIRED
        try:
            context.load_verify_locations(tls.client_ca)
        except OSError as error:
            raise _InvalidTlsFileError(
                f"{tls.client_ca} contains no certificate in PEM format"
            ) from error
    # OpenSSL has read the files by their names.
    if _content(tls) != content:
        raise _InvalidTlsFileError(
            f"{tls.certificate} or another TLS file changed while being read"
        )
    return _LoadedCertificate(content, context, begins_ms, ends_ms)


def _load_chain(context: ssl.SSLContext, tls: TlsConfig) -> None:
    def refuse_password() -> bytes:
        # Without this OpenSSL asks on the terminal.
        raise _InvalidTlsFileError(
            f"the key in {tls.key} has a password, which is not supported: use an unencrypted key"
        )

    try:
        context.load_cert_chain(tls.certificate, tls.key, refuse_password)
    except OSError as error:
        reason = getattr(error, "reason", None)
        if reason in ("KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED"):
            problem = f"the key in {tls.key} does not match the certificate in {tls.certificate}"
        elif reason:
            words = reason.lower().replace("_", " ")
            problem = f"OpenSSL refuses {tls.certificate} with {tls.key}: {words}"
        else:
            problem = f"{tls.key} contains no private key in PEM format"
        raise _InvalidTlsFileError(problem) from error


def _validity(path: Path, content: bytes) -> tuple[int, int]:
    """Of the first certificate, which is the node's own. It ends with the intermediate certificate
    that issued it. Those above do not count, since clients often have another path to a root."""
    from cryptography import x509

    try:
        own, *chain = x509.load_pem_x509_certificates(content)
        begins, ends = own.not_valid_before_utc, own.not_valid_after_utc
        issuers = [each for each in chain if each.subject == own.issuer != each.issuer]
        ends = min(ends, max((each.not_valid_after_utc for each in issuers), default=ends))
    except (ValueError, x509.InvalidVersion) as error:
        raise _InvalidTlsFileError(
            f"{path} contains no certificate in PEM format, or a damaged one"
        ) from error
    return int(begins.timestamp()) * 1000, int(ends.timestamp()) * 1000


def _shown(at_ms: int) -> str:
    return f"{datetime.fromtimestamp(at_ms / 1000, UTC):%Y-%m-%d %H:%M} UTC"
