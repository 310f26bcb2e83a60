"""Which row of the table a request or a worker gets."""

import pytest

from cluster.engine.ironflow import dialects


@pytest.mark.parametrize(
    ("agent", "row"),
    [
        ("node", dialects.NODE),
        ("undici", dialects.NODE),
        ("Bun/1.2.0", dialects.NODE),
        ("connect-es/2.1.2", dialects.NODE),
        ("Mozilla/5.0 (X11; Linux x86_64)", dialects.BROWSER),
        ("connectrpc/0.9.0", dialects.STANDARD),
        ("Python-urllib/3.11", dialects.STANDARD),
        ("connect-go/1.18.1 (go1.24)", dialects.STANDARD),
        ("Go-http-client/1.1", dialects.STANDARD),
        ("", dialects.STANDARD),
    ],
)
def test_a_request_is_known_by_its_user_agent(agent, row):
    assert dialects.of_request({"user-agent": agent} if agent else {}) is row


@pytest.mark.parametrize(
    ("version", "row"),
    [
        ({"sdk": "0.8.0", "runtime": "node-v20.0.0"}, dialects.NODE_0_23),
        ({"sdk": "0.23.9", "runtime": "node-v22.0.0"}, dialects.NODE_0_23),
        ({"sdk": "0.29.0", "runtime": "node-v22.0.0"}, dialects.NODE),
        ({"sdk": "0.39.9", "runtime": "node-v22.0.0"}, dialects.NODE),
        ({"sdk": "0.40.0", "runtime": "node-v22.0.0"}, dialects.NODE_0_55),
        ({"sdk": "0.55.1", "runtime": "node-v22.0.0"}, dialects.NODE_0_55),
        ({"sdk": "0.56.0", "runtime": "node-v22.0.0"}, dialects.STANDARD),
        ({"sdk": "1.0.0-rc.1", "runtime": "node-v22.0.0"}, dialects.STANDARD),
        ({"runtime": "node-v22.0.0"}, dialects.NODE),
        ({"sdk": "0.1.0", "runtime": "python-3.11.2"}, dialects.STANDARD),
        (None, dialects.STANDARD),
    ],
)
def test_a_worker_is_known_by_its_runtime_and_version(version, row):
    assert dialects.of_worker(version) is row
