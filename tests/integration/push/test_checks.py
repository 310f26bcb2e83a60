"""The checks alone: nothing here connects, or looks up a name."""

import socket
import subprocess
import sys

import pytest

from cluster.engine.push.http_client import new_socket
from flo import FloClient, ValidationError
from flo.functions._store.endpoints import check_url, is_link_local
from flo.functions._store.push import flaw_of_signature, signature

LINK_LOCAL = ["169.254.0.1", "2851995649", "0xa9fe0001", "0251.0376.0.1", "169.254.1"]
LINK_LOCAL += ["fe80::1", "fe80::1%eth0", "::ffff:169.254.0.1", "64:ff9b::a9fe:1", "fd00:ec2::1"]


@pytest.mark.parametrize("host", LINK_LOCAL)
def test_a_link_local_address_gets_no_socket_and_is_no_url(host):
    with pytest.raises(PermissionError, match="link-local"):
        new_socket((socket.AF_INET, socket.SOCK_STREAM, 0, "", (host, 80)))
    with pytest.raises(ValidationError, match="link-local"):
        check_url(f"http://[{host}]/" if ":" in host else f"http://{host}/")


def test_other_addresses_and_names_pass():
    for host in ("127.0.0.1", "10.0.0.1", "169.253.0.1", "::1", "::ffff:10.0.0.1", "a.example"):
        assert not is_link_local(host)
    for url in ("https://shop.example/flo?token=1", "http://[::1]:8000", "http://bücher.example"):
        check_url(url)


@pytest.mark.parametrize(
    ("url", "mistake"),
    [
        (None, "is None"),
        ("shop.example/flo", "needs http or https"),
        ("ftp://shop.example", "needs http or https"),
        ("http://", "and a host"),
        ("http://shop.example:70000", "cannot be read"),
        ("http://[::1", "cannot be read"),
        ("http://shop..example", "cannot be read"),
        ("http://shop.example/a\r\nb", "control character"),
        ("http://ada:word@shop.example", "password"),
        ("http://shop.example/" + "a" * 2048, "at most 2048"),
    ],
    ids=lambda each: str(each)[:30],
)
def test_a_bad_url_is_refused(url, mistake):
    with pytest.raises(ValidationError, match=mistake):
        check_url(url)


def test_a_signature_holds_for_its_key_body_and_time():
    signed = signature("key", b"body", 1000)
    assert flaw_of_signature(signed, "key", b"body", 1300) is None
    assert "does not match" in flaw_of_signature(signed, "other", b"body", 1000)
    assert "does not match" in flaw_of_signature(signed, "key", b"other", 1000)
    assert "does not match" in flaw_of_signature(
        signed.replace("1000", "1001"), "key", b"body", 1000
    )
    assert "does not match" in flaw_of_signature("t=1,v1=é", "key", b"body", 1)
    for now in (699, 1301):
        assert "clocks" in flaw_of_signature(signed, "key", b"body", now)
    for given in ("v1=1", "t=²", "t=" + "9" * 5000):
        assert "no time" in flaw_of_signature(given, "key", b"body", 1000)


@pytest.mark.parametrize(
    "options", [{}, {"signing_key": ""}, {"signing_key": b"k"}, {"signing_key": "k", "unsigned": 1}]
)
def test_an_endpoint_needs_a_key_or_leave_to_do_without(app, options):
    app.function(name="nothing")(lambda: None)
    with pytest.raises(ValidationError, match="either signing_key="):
        FloClient("unused.example:1").new_endpoint(app, url="http://shop.example", **options)


def test_an_engine_without_endpoints_loads_no_http_client():
    engine = "cluster.engine.engine, cluster.engine.followers"
    program = f"import sys, {engine}; print('aiohttp' in sys.modules)"
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "False\n"
