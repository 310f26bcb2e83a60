"""The address of a client, for each form that the name of a socket can have."""

import asyncio

import pytest

from cluster.protocols.connection import address_of


@pytest.mark.parametrize(
    ("name", "address"),
    [
        (("127.0.0.1", 7), "127.0.0.1:7"),
        (("::1", 7, 0, 0), "::1:7"),
        ("", "unknown"),
        ("/run/flo.sock", "unknown"),
        (b"\0abstract", "unknown"),
        (None, "unknown"),
    ],
)
def test_only_an_internet_socket_has_an_address(name, address):
    assert address_of(asyncio.Transport({"peername": name})) == address
