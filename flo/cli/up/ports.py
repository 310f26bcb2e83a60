"""Checks whether the ports of a local cluster are free.

`make run` runs this file alone, before anything is installed, so it imports nothing of Flo.
"""

import argparse
import socket
import sys
from pathlib import Path

HOST = "127.0.0.1"
BASE_PORT_MIN = 1024
DEFAULT_BASE_PORT = 9000
DEFAULT_NODES = 3
IRONFLOW_PORT_DISTANCE = 123
PEER_PORT_DISTANCE = 500


def taken_port(base_port: int, nodes: int) -> str | None:
    """Describes the first port in use; None if all are free."""
    for node_id in range(1, nodes + 1):
        port = base_port + node_id - 1
        for wanted, use in ((port, "clients"), (port + PEER_PORT_DISTANCE, "other nodes")):
            if not is_free(wanted):
                return (
                    f"port {wanted} is taken (node {node_id} needs it to listen for {use}): stop "
                    "the process that uses it, or pass another --base-port"
                )
    return None


def is_free(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((HOST, port))
        except OSError:
            return False
    return True


def _main() -> None:
    """Accepts the arguments of `flo up`, which itself refuses invalid ones."""
    parser = argparse.ArgumentParser(prog="flo up", add_help=False, allow_abbrev=False)
    parser.add_argument("--base-port", type=int, default=DEFAULT_BASE_PORT)
    parser.add_argument("--data-dir", type=Path, default=Path(".flo"))
    parser.add_argument("--nodes", type=int)
    options, _ = parser.parse_known_args()
    nodes = options.nodes or len(list(options.data_dir.glob("node-*/"))) or DEFAULT_NODES
    if not BASE_PORT_MIN <= options.base_port < 65_536 - PEER_PORT_DISTANCE - nodes:
        return
    if problem := taken_port(options.base_port, nodes):
        sys.exit(f"flo: {problem}")


if __name__ == "__main__":
    _main()
