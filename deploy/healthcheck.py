"""The health check of a container: `python healthcheck.py /health`, or `/ready`.

It asks the node of this container, without a key, and ends with 0 if the answer is 200. A node
with `client_ca` wants a client certificate: that in FLO_CLIENT_CERT and FLO_CLIENT_CERT_KEY, as for
`flo` commands, or else the node's own, which does if it is valid for clients too.
"""

import os
import ssl
import sys
from http.client import HTTPConnection, HTTPException, HTTPSConnection

TIMEOUT_S = 4
ADVICE = (
    "If the node has client_ca, set FLO_CLIENT_CERT and FLO_CLIENT_CERT_KEY to the files of a "
    "client certificate from that CA."
)


def present_certificate(context: ssl.SSLContext) -> None:
    """It is sent only to a node that asks for one."""
    names = ("FLO_CLIENT_CERT", "FLO_CLIENT_CERT_KEY")
    if not os.environ.get(names[0]):
        names = ("FLO_TLS_CERTIFICATE", "FLO_TLS_KEY")
    certificate, key = (os.environ.get(name) or None for name in names)
    if certificate is not None:
        try:
            # Without a password, OpenSSL would ask for one.
            context.load_cert_chain(certificate, key, password="")
        except OSError as error:
            print(f"cannot use the files in {' and '.join(names)}: {error}")


def connections() -> list[HTTPConnection]:
    """The likelier one first: a configuration file may turn TLS on, too."""
    host, _, port = (os.environ.get("FLO_LISTEN") or "127.0.0.1:9000").rpartition(":")
    host = {"0.0.0.0": "127.0.0.1", "[::]": "::1"}.get(host, host.strip("[]"))
    # Nothing secret is sent, and the certificate need not name this address.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    present_certificate(context)
    plain = HTTPConnection(host, int(port), timeout=TIMEOUT_S)
    secure = HTTPSConnection(host, int(port), timeout=TIMEOUT_S, context=context)
    return [secure, plain] if os.environ.get("FLO_TLS_CERTIFICATE") else [plain, secure]


def main(path: str) -> int:
    requires_tls = False
    for connection in connections():
        try:
            connection.request("GET", path)
            answer = connection.getresponse()
            print(answer.status, answer.read(4096).decode(errors="replace"))
        except (OSError, HTTPException) as error:
            print(f"{type(connection).__name__}: {error}")
        else:
            if answer.status in (200, 503):
                return int(answer.status != 200)
            requires_tls = requires_tls or answer.status == 400
        finally:
            connection.close()
    if requires_tls:
        print(ADVICE)
    return 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
