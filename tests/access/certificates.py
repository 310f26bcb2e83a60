"""An authority that issues certificates for servers and clients, as PEM files in a directory.

authority = Authority(tmp_path)
files = authority.server()
NodeConfig(..., tls=files.config())  # or files.config(client_ca=authority.path)
context = authority.client_context()  # or client_context(authority.client())
"""

import os
import ssl
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from cluster import TlsConfig

HOSTS = ("localhost", "127.0.0.1", "::1")
_PEM = serialization.Encoding.PEM


class Issued(NamedTuple):
    certificate: Path
    key: Path
    serial: int
    ends: datetime

    def config(self, client_ca=None):
        return TlsConfig(self.certificate, self.key, client_ca)


class Authority:
    """`path` is the file with its own certificate, which `parent` signs if there is one."""

    def __init__(self, directory, name="authority", *, parent=None, days=3650):
        self.directory = Path(directory)
        self.directory.mkdir(parents=True, exist_ok=True)
        self._name = _name(name)
        self._key = ec.generate_private_key(ec.SECP256R1())
        signs = x509.KeyUsage(True, False, False, False, False, True, True, False, False)
        signer = parent or self
        own = (
            signer._builder(self._name, self._key, -3650, days)
            .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
            .add_extension(signs, critical=True)
            .sign(signer._key, hashes.SHA256())
        )
        self.path = self.directory / f"{name}.pem"
        write(self.path, own.public_bytes(_PEM))

    def server(self, name="server", *, hosts=HOSTS, days=90, from_days=-365, password=None):
        """Writes NAME.pem and NAME.key, also over former ones. Days count from now, and may be
        negative or fractions."""
        names = x509.SubjectAlternativeName([_host(each) for each in hosts])
        usage = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH])
        return self._issue(name, (names, usage), (from_days, days), password)

    def client(self, name="client", *, days=90):
        usage = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH])
        return self._issue(name, (usage,), (-365, days), None)

    def client_context(self, own=None):
        """Trusts this authority alone. `own` is the client's certificate."""
        context = ssl.create_default_context(cafile=self.path)
        if own is not None:
            context.load_cert_chain(own.certificate, own.key)
        return context

    def _issue(self, name, extensions, days, password):
        key = ec.generate_private_key(ec.SECP256R1())
        builder = self._builder(_name(name), key, *days)
        for each in extensions:
            builder = builder.add_extension(each, critical=False)
        signed = builder.sign(self._key, hashes.SHA256())
        lock = serialization.NoEncryption()
        if password:
            lock = serialization.BestAvailableEncryption(password.encode())
        files = self.directory / f"{name}.pem", self.directory / f"{name}.key"
        write(files[0], signed.public_bytes(_PEM))
        write(files[1], key.private_bytes(_PEM, serialization.PrivateFormat.PKCS8, lock))
        return Issued(*files, signed.serial_number, signed.not_valid_after_utc)

    def _builder(self, subject, key, from_days, days):
        now = datetime.now(UTC)
        issuer = x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())
        return (
            x509.CertificateBuilder(self._name, subject, key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(now + timedelta(days=from_days))
            .not_valid_after(now + timedelta(days=days))
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), False)
            .add_extension(issuer, critical=False)
        )


def serial_of(connection):
    """Of the certificate that the other side of an SSLSocket or SSLObject has shown."""
    return x509.load_der_x509_certificate(connection.getpeercert(binary_form=True)).serial_number


def write(path, content):
    """Replaces a file in one step."""
    fresh = path.with_name(f"{path.name}.new")
    fresh.touch(0o600)
    fresh.write_bytes(content)
    os.replace(fresh, path)


def _name(text):
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text)])


def _host(text):
    try:
        return x509.IPAddress(ip_address(text))
    except ValueError:
        return x509.DNSName(text)
