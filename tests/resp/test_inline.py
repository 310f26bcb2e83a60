"""Inline commands are split as Redis splits them."""

import socket
import subprocess
from random import Random

from tests.resp.connection import TIMEOUT_S
from tests.support.prerequisites import require_program

PIECES = (
    *(bytes([each]) for each in b"anrtbx4F  \t\r\v\f\\\\\"\"''\xff*$"),
    b"\\x4a",
    b'" ',
    b"' ",
)


def replies(port, data):
    with socket.create_connection(("127.0.0.1", port), TIMEOUT_S) as client:
        client.sendall(data)
        with client.makefile("rb") as stream:
            return stream.read()


def test_random_lines(redis_port, flo_port):
    refused = 0
    for seed in range(600):
        rng = Random(seed)
        words = b"".join(rng.choices(PIECES, k=rng.randrange(9)))
        quote = rng.choice((b"", b'"', b"'"))
        line = b"RPUSH l first " + quote + words + quote + rng.choice((b"\n", b"\r\n"))
        data = b"\r\n  DEL l\n" + line + b"*3\r\n$4\r\nLPOP\r\n$1\r\nl\r\n$2\r\n99\r\nQUIT\r\n"
        expected = replies(redis_port, data)
        assert replies(flo_port, data) == expected, line
        refused += b"unbalanced quotes" in expected
    assert 100 < refused < 500


def test_redis_cli_pipes_a_file_of_lines(flo, flo_port):
    lines = b"".join(b'SET k%d "a b"\n' % number for number in range(2000))
    command = [require_program("redis-cli"), "-h", "127.0.0.1", "-p", str(flo_port), "--pipe"]
    done = subprocess.run(command, input=lines, capture_output=True, timeout=TIMEOUT_S, check=True)
    assert b"errors: 0, replies: 2000" in done.stdout
    assert flo.call("GET k1999").text == b"a b"
