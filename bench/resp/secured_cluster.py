"""Three nodes whose Redis clients need an API key and TLS."""

from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path

from bench.harness.cluster_view import ask
from bench.harness.measured_cluster import MeasuredCluster
from cluster.testing import HOST, HeldPorts
from flo._util.api_keys import digest_of, new_key
from flo.wire.messages.access import RIGHTS, AccessKeyCreate


class SecuredCluster(MeasuredCluster):
    """`addresses` have TLS. `client_ports` are plain ones for the harness, until `require_key`."""

    def __init__(self, partitions: int, parent_dir: Path | None, settings: tuple[str, ...]) -> None:
        super().__init__(3, partitions, parent_dir, settings=settings)
        self._held.append(HeldPorts(3))
        self._tls_ports = dict(enumerate(self._held[-1].numbers, start=1))
        self.certificate, self._private = self.directory / "tls.crt", self.directory / "tls.key"
        _write_self_signed(self.certificate, self._private)
        self._secret_files = dict.fromkeys(self.client_ports, self.directory / "secret")
        self._secret_files[1].touch(0o600)
        self._secret_files[1].write_text(new_key())

    @property
    def addresses(self) -> dict[int, tuple[str, int]]:
        return {node: (HOST, port) for node, port in self._tls_ports.items()}

    def require_key(self, namespace: bytes) -> str:
        """Returns the only key, which may write in one namespace."""
        key = new_key()
        digest = digest_of(key.encode())
        ask(self.client_ports[1], AccessKeyCreate(b"bench", digest, RIGHTS["write"], namespace))
        return key

    def _command(self, node: int) -> list[str]:
        return [
            *("env", f"FLO_TLS_CERTIFICATE={self.certificate}", f"FLO_TLS_KEY={self._private}"),
            *super()._command(node),
            *("--listen", f"{HOST}:{self._tls_ports[node]}"),
            *("--plain-listen", f"{HOST}:{self.client_ports[node]}"),
        ]


def _write_self_signed(certificate: Path, private: Path) -> None:
    from cryptography import x509
    from cryptography.hazmat.primitives.asymmetric import ec
    from cryptography.hazmat.primitives.hashes import SHA256
    from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

    key, now, day = ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC), timedelta(days=1)
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "flo bench")])
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now - day, now + 90 * day)
    hosts = x509.SubjectAlternativeName([x509.IPAddress(ip_address(HOST))])
    signed = builder.add_extension(hosts, critical=False).sign(key, SHA256())
    certificate.write_bytes(signed.public_bytes(Encoding.PEM))
    private.touch(0o600)
    private.write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
