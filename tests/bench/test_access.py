"""`python -m bench access` measures what it says."""

import socket

from bench.scenarios.access import PlaintextCluster, check_costs

HELLO_BYTES, FLAGS_AT = 48, 11


def test_every_check_is_timed_on_a_request_that_is_let_in():
    costs = check_costs(10)
    assert len(costs) == 4
    assert min(costs.values()) > 0


def test_the_nodes_to_compare_with_offer_no_tls(tmp_path):
    hello = b"FLO PEER\x01\x00\x01\x01".ljust(HELLO_BYTES, b"\x00")
    with (
        PlaintextCluster(1, 1, tmp_path) as cluster,
        socket.create_connection(("127.0.0.1", cluster.peer_ports[1]), timeout=60) as peer,
    ):
        peer.sendall(hello)
        assert peer.recv(HELLO_BYTES)[FLAGS_AT] == 0
