"""The command line chooses its advice by the fields of an error, not by its text."""

import ssl
from unittest.mock import Mock

import pytest

from flo._rpc.errors import refusal_error
from flo._rpc.pool_node import PoolNode, connection_error
from flo._rpc.tls import UntrustedCertificateError, handshake_error
from flo.cli.common.connecting import access_hint
from flo.wire.status import Ran, Reason, Refusal


@pytest.mark.parametrize(
    ("operation", "reason", "hint"),
    [
        ("key.list", Reason.UNKNOWN_OP, "0.8.0"),
        ("cluster.change", Reason.UNKNOWN_OP, "0.12.0"),
        ("backup.cut", Reason.LEADER_UNKNOWN, "flo doctor"),
    ],
)
def test_a_hint_depends_on_the_operation(operation, reason, hint):
    error = refusal_error(Mock(operation=operation), Refusal(reason, Ran.NO, ""))
    assert operation not in str(error)
    assert hint in access_hint(Mock(), error)


def test_a_connection_error_keeps_the_type_of_each_failure():
    untrusted = ssl.SSLCertVerificationError()
    untrusted.verify_code, untrusted.verify_message = 18, "self-signed certificate"
    nodes = [PoolNode(), PoolNode()]
    for node, cause in zip(nodes, (untrusted, ConnectionResetError()), strict=True):
        error = handshake_error(cause)
        assert error is not None
        node.note_error(error, 0.0)
    assert connection_error(nodes, "")._connect_errors == (UntrustedCertificateError, OSError)
