"""Machines made of Linux namespaces, each with its own host name and address, on a network that
leads nowhere else. They share the file system, so each has a directory in place of its root."""

import subprocess
import time
from contextlib import ExitStack, contextmanager

from tests.deploy.kit import DEPLOY, FLO, PATIENCE_S, output_of, plain_environment
from tests.support.prerequisites import require, require_program

_UNSHARE = ("unshare", "--uts", "--mount", "--net")
_SETUP = """
echo "$1" > /proc/sys/kernel/hostname
mount --bind "$2/hosts" /etc/hosts
[ ! -e /etc/nsswitch.conf ] || mount --bind "$2/nsswitch.conf" /etc/nsswitch.conf
echo done
exec cat
"""


class Machine:
    def __init__(self, directory, name, address, stack):
        self.name, self.address, self.root = name, address, directory / name
        self.root.mkdir()
        self.environment = {}
        self._stack = stack
        self._log = self.root / "log"
        self._holder = stack.enter_context(
            subprocess.Popen(
                [*_UNSHARE, "sh", "-ec", _SETUP, "sh", name, directory],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
            )
        )
        assert self._holder.stdout.readline() == b"done\n"
        self.pid = self._holder.pid

    def path(self, absolute):
        return self.root / absolute.removeprefix("/")

    def write(self, absolute, content):
        path = self.path(absolute)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch(0o600)
        path.write_bytes(content)

    def attempt(self, *command, **variables):
        options = self._options(command, variables)
        return subprocess.run(**options, capture_output=True, text=True, check=False)

    def run(self, *command, **variables):
        done = self.attempt(*command, **variables)
        assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}\n{self.log()}"
        return done.stdout

    def until(self, *command, printed=None, **variables):
        """Repeats a command until it succeeds, or until `printed` accepts its output."""
        end = time.monotonic() + PATIENCE_S
        while True:
            done = self.attempt(*command, **variables)
            if printed(done.stdout) if printed else done.returncode == 0:
                return done.stdout
            assert time.monotonic() < end, f"{command}: {done.stdout}{done.stderr}\n{self.log()}"
            time.sleep(0.1)

    def start(self, *command, **variables):
        with self._log.open("ab") as log:
            options = self._options(command, variables)
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": log}
            process = self._stack.enter_context(subprocess.Popen(**options, **pipes, text=True))
        self._stack.callback(process.kill)
        return process

    def log(self):
        return self._log.read_text() if self._log.exists() else ""

    def ip(self, *lines):
        command = self._options((require_program("ip"), "-batch", "-"), {})["args"]
        output_of(*command, input="\n".join(lines))

    def _options(self, command, variables):
        """Puts this checkout in place of the image, and the machine's directory before the paths
        in its environment."""
        program = {"flo": FLO, "python": FLO[:1]}.get(command[0], command[:1])
        script = {"/opt/flo/healthcheck.py": DEPLOY / "healthcheck.py"}
        enter = ("nsenter", f"--target={self.pid}", "--uts", "--mount", "--net", "--wd=.")
        own = {
            name: str(self.path(value)) if value.startswith("/") else value
            for name, value in self.environment.items()
        }
        return {
            "args": [*enter, *program, *(script.get(each, each) for each in command[1:])],
            "env": {**plain_environment(), **own, **variables},
        }


class Network:
    """`outside` is a machine for clients."""

    def __init__(self, directory, stack):
        self._directory, self._stack = directory, stack
        self._count = 1
        (directory / "nsswitch.conf").write_text("hosts: files\n")
        (directory / "hosts").write_text("127.0.0.1 localhost\n")
        self.outside = Machine(directory, "outside", "10.77.0.1", stack)
        self.outside.ip(
            "link set lo up",
            "link add hub type bridge",
            "address add 10.77.0.1/24 dev hub",
            "link set hub up",
        )

    def add(self, name):
        self._count += 1
        machine = Machine(self._directory, name, f"10.77.0.{self._count}", self._stack)
        cable = f"cable{self._count}"
        self.outside.ip(
            f"link add {cable} type veth peer name eth0 netns {machine.pid}",
            f"link set {cable} master hub up",
        )
        address = f"address add {machine.address}/24 dev eth0"
        machine.ip("link set lo up", address, "link set eth0 up")
        return machine

    def publish(self, machine, name):
        """From now on all machines resolve the name."""
        with (self._directory / "hosts").open("a") as hosts:
            hosts.write(f"{machine.address} {name}\n")


@contextmanager
def network(directory):
    cable = (require_program("ip"), "link", "add", "one", "type", "veth")
    tried = subprocess.run([*_UNSHARE, *cable], capture_output=True, check=False)
    require(not tried.returncode, "the right to make namespaces and their network devices (root)")
    with ExitStack() as stack:
        yield Network(directory, stack)
