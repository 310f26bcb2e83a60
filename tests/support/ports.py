"""Ports for `flo up`, which takes neighbouring ones."""

import atexit
from contextlib import ExitStack
from random import SystemRandom
from socket import SO_REUSEADDR, SOL_SOCKET, socket

from cluster.config.node import PEER_PORT_DISTANCE
from cluster.testing import PORTS
from flo._util.system import SHARES_BOUND_PORTS


def free_base_port(nodes: int = 3) -> int:
    """A port that, with its neighbours and theirs for peers, is free.

    They stay reserved until the process ends, so that no parallel test takes one while the nodes
    start. A server can listen on them as on `HeldPorts`.
    """
    rng = SystemRandom()
    while True:
        base = rng.choice(PORTS)
        ports = [base + n + more for n in range(nodes) for more in (0, PEER_PORT_DISTANCE)]
        if not set(PORTS).issuperset(ports):
            continue
        with ExitStack() as stack:
            probes = [stack.enter_context(socket()) for _ in ports]
            try:
                for probe, port in zip(probes, ports, strict=True):
                    probe.bind(("127.0.0.1", port))
                    probe.setsockopt(SOL_SOCKET, SO_REUSEADDR, 1)
            except OSError:
                continue
            if SHARES_BOUND_PORTS:
                atexit.register(stack.pop_all().close)
        return base
