"""The health check of a container: `python healthcheck.py /health`, or `/ready`.

It asks the node of this container, without a key, and ends with 0 if the answer is 200.
"""

import os
import ssl
import sys
from http.client import HTTPConnection, HTTPException, HTTPSConnection

TIMEOUT_S = 4


def connections() -> list[HTTPConnection]:
    """The likelier one first: a configuration file may turn TLS on, too."""
    host, _, port = (os.environ.get("FLO_LISTEN") or "127.0.0.1:9000").rpartition(":")
    host = {"0.0.0.0": "127.0.0.1", "[::]": "::1"}.get(host, host.strip("[]"))
    # Nothing secret is sent, and the certificate need not name this address.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    plain = HTTPConnection(host, int(port), timeout=TIMEOUT_S)
    secure = HTTPSConnection(host, int(port), timeout=TIMEOUT_S, context=context)
    return [secure, plain] if os.environ.get("FLO_TLS_CERTIFICATE") else [plain, secure]


def main(path: str) -> int:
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
    return 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
