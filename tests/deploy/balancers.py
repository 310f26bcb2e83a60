"""Runs HAProxy and nginx with the shipped files, in which only addresses and paths are replaced."""

import re
import socket
import subprocess
from contextlib import contextmanager

from cluster.testing import HeldPorts
from tests.deploy.kit import DEPLOY, ROOT
from tests.docs.pages import blocks
from tests.support.prerequisites import require_program
from tests.support.waiting import until_sync

PAGE = ROOT / "docs" / "operate" / "load-balancers.md"
NAME = "flo.example.com"
"""Only for the Host header and the certificate: no test resolves it."""
_NGINX_MAIN = """
daemon off;
master_process off;
pid nginx.pid;
error_log stderr;
events {}
http {
    client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp;
    scgi_temp_path temp; uwsgi_temp_path temp;
    access_log off;
    include flo.conf;
}
"""


def shown(containing):
    """A variant of the manual."""
    [text] = [
        each.text for each in blocks(PAGE) if each.language == "haproxy" and containing in each.text
    ]
    return text


def replaced(text, changes):
    for old, new in changes.items():
        assert text.count(old) == 1, old
        text = text.replace(old, str(new))
    return text


def _with_nodes(path, ports, changes):
    nodes = {f"flo{number}:9000": f"127.0.0.1:{port}" for number, port in enumerate(ports, 1)}
    text = replaced(path.read_text(), nodes | changes)
    assert not re.search(r":9000\b", text), "every address is one of the test"
    return text


@contextmanager
def _running(command, directory, port):
    log = directory / "proxy.log"

    def listens():
        assert process.poll() is None, log.read_text()
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with log.open("wb") as output:
        process = subprocess.Popen(command, cwd=directory, stdout=output, stderr=output)
    try:
        until_sync(listens)
        yield
    finally:
        process.kill()
        process.wait()


class Haproxy:
    def __init__(self, port, stats_port):
        self.port, self._stats_port = port, stats_port

    def servers(self, field):
        """A column of its statistics, by node."""
        with socket.create_connection(("127.0.0.1", self._stats_port), 60) as stats:
            stats.sendall(b"show stat\n")
            with stats.makefile() as lines:
                names, *rows = [line.split(",") for line in lines if line.strip()]
        return {int(row[1][3:]): row[names.index(field)] for row in rows if row[1][:3] == "flo"}


@contextmanager
def haproxy(directory, ports, changes=None):
    directory.mkdir()
    with HeldPorts(2) as held:
        port, stats_port = held.numbers
        bind = {"bind :9000": f"bind 127.0.0.1:{port}"}
        text = _with_nodes(DEPLOY / "haproxy" / "haproxy.cfg", ports, bind | (changes or {}))
        with haproxy_with(directory, text, stats_port):
            yield Haproxy(port, stats_port)


def haproxy_with(directory, text, stats_port):
    program = require_program("haproxy")
    (directory / "haproxy.cfg").write_text(text)
    (directory / "stats.cfg").write_text(f"global\n stats socket ipv4@127.0.0.1:{stats_port}\n")
    command = [program, "-db", "-dW", "-f", "haproxy.cfg", "-f", "stats.cfg"]
    return _running(command, directory, stats_port)


@contextmanager
def nginx(directory, ports, issued):
    """Yields its port."""
    program = require_program("nginx")
    directory.mkdir()
    with HeldPorts(1) as held:
        [port] = held.numbers
        changes = {
            "listen 443": f"listen 127.0.0.1:{port}",
            "/etc/nginx/tls/flo.crt": issued.certificate,
            "/etc/nginx/tls/flo.key": issued.key,
            "/var/log/nginx/flo.log": directory / "access.log",
        }
        text = _with_nodes(DEPLOY / "nginx" / "flo.conf", ports, changes)
        (directory / "flo.conf").write_text(text)
        (directory / "nginx.conf").write_text(_NGINX_MAIN)
        command = [program, "-e", "stderr", "-p", directory, "-c", directory / "nginx.conf"]
        with _running(command, directory, port):
            yield port
