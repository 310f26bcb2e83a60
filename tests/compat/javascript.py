"""Runs JavaScript programs with pinned packages from npm.

Programs are CommonJS (`require("ioredis")`), since `import` does not search NODE_PATH. Without
Node.js and npm the calling test is skipped; where CI is set, it fails.
"""

import subprocess
from pathlib import Path

from bench.harness.isolated_env import installed_from_npm
from tests.support.prerequisites import require_packages, require_program
from tests.support.processes import child_environment

# They work on Node.js 18, which Debian 12 has, although some of them ask for 20.
PACKAGES = (
    "ioredis@6.2.0",
    "ioredis5@npm:ioredis@5.11.1",
    "redis@6.4.0",
    "redis5@npm:redis@5.12.5",
    "connect-redis@9.0.0",
    "express@5.3.0",
    "express-session@1.19.0",
    "keyv@5.6.0",
    "@keyv/redis@5.1.6",
    "bullmq@6.9.0",
    "bull@4.16.5",
    "bee-queue@2.0.0",
    "redlock@4.2.0",
    "rate-limiter-flexible@11.7.1",
    "rate-limit-redis@6.0.1",
    "express-rate-limit@8.7.6",
    "socket.io@4.8.4",
    "socket.io-client@4.8.4",
    "@socket.io/redis-adapter@8.3.0",
    "@socket.io/redis-streams-adapter@0.3.1",
)
_PATIENCE_S = 100


def start_node(script: Path, *arguments: object) -> "subprocess.Popen[str]":
    """Starts a program, with pipes for its three standard streams."""
    require_program("node")
    with require_packages():
        modules = installed_from_npm(*PACKAGES)
    return subprocess.Popen(
        ["node", str(script), *map(str, arguments)],
        env=child_environment(NODE_PATH=str(modules)),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


def run_node(script: Path, *arguments: object, stdin: str = "") -> str:
    """What a program prints. It must end with status 0."""
    with start_node(script, *arguments) as program:
        try:
            printed, complaints = program.communicate(stdin, timeout=_PATIENCE_S)
        finally:
            program.kill()
    assert program.returncode == 0, complaints
    return printed
