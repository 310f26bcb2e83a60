"""The nodes and commands of a trial, each in a process of its own: LMDB may crash on a damaged
file."""

import asyncio
import multiprocessing
from collections.abc import Callable
from functools import partial
from multiprocessing.process import BaseProcess
from pathlib import Path
from typing import Any

from bench.damage import child
from cluster.held_ports import HOST, HeldPorts
from flo import FloClient

IDS = (1, 2, 3)
RESTORED = 4
"""The single node that runs on a restored backup."""
POLL_S = 0.1

_PRELOADED = (
    *(child.__name__, "cluster.engine.host.inline", "cluster.protocols.local_channel"),
    *("cluster.restore.restoring", "flo.cli.backup.commands", "flo.cli.backup.restore"),
    *("flo.cli.cluster.commands", "cluster.restore.verifying", "encodings.idna", "_strptime"),
    *("cryptography.x509", "cryptography.hazmat.backends.openssl.backend", "lmdb._envid"),
    *("flo.cli.cluster.doctor", "cluster.assembly.takeover"),
)


class TrialNodes:
    """Real nodes are `flo node` with two partitions; the others are `cluster.Node`."""

    def __init__(self, directory: Path, *, are_real: bool) -> None:
        self.directory = directory
        self._are_real = are_real
        self._ports = HeldPorts(2 * RESTORED)
        self._processes: dict[int, BaseProcess] = {}
        self._context = multiprocessing.get_context("forkserver")
        self._context.set_forkserver_preload(list(_PRELOADED))

    def data_dir(self, node: int) -> Path:
        return self.directory / f"node-{node}"

    def port(self, node: int) -> int:
        return self._ports.numbers[node - 1]

    def hosts(self, *nodes: int) -> str:
        return ",".join(f"{HOST}:{self.port(node)}" for node in nodes)

    def client(self, *nodes: int, timeout_ms: int = 30_000) -> FloClient:
        return FloClient(self.hosts(*nodes), timeout_ms=timeout_ms)

    async def start(self, node: int) -> None:
        """Returns when the node listens, or has ended."""
        self.launch(node)
        while self.exit_code(node) is None:
            try:
                _, writer = await asyncio.open_connection(HOST, self.port(node))
            except OSError:
                await asyncio.sleep(POLL_S)
            else:
                writer.close()
                return

    def launch(self, node: int) -> None:
        peers = {each: f"{HOST}:{self._ports.numbers[-each]}" for each in (*IDS, RESTORED)}
        settings: list[tuple[str, str, object]] = [
            ("data_dir", "--data-dir", self.data_dir(node)),
            ("listen", "--listen", self.hosts(node)),
            ("peer_listen", "--peer-listen", peers[node]),
            ("partition_count", "--partitions", 2 if self._are_real else 1),
        ]
        if node != RESTORED:
            members = ",".join(peers[each] for each in IDS)
            settings += [("node_id", "--id", node), ("members", "--cluster", members)]
        if self._are_real:
            options = [f"{option}={value}" for _, option, value in settings]
            process = self._spawn(f"node-{node}", child.exec_flo, ["node", *options])
        else:
            arguments = {name: value for name, _, value in settings}
            process = self._spawn(f"node-{node}", child.embed_node, arguments)
        self._processes[node] = process

    def exit_code(self, node: int) -> int | None:
        """None unless the node has ended by itself."""
        return self._processes[node].exitcode if node in self._processes else None

    async def stop(self, node: int) -> None:
        self._processes[node].terminate()
        await _ended(self._processes[node])
        self.kill(node)

    def kill(self, *nodes: int) -> None:
        processes = [self._processes.pop(node) for node in nodes if node in self._processes]
        for each in processes:
            each.kill()
        for each in processes:
            each.join()

    async def flo(self, *arguments: object, cwd: Path = Path()) -> int:
        """Runs a command, and returns its exit code."""
        function = partial(child.run_in, cwd, child.exec_flo if self._are_real else child.call_flo)
        process = self._spawn("commands", function, [str(each) for each in arguments])
        try:
            return await _ended(process)
        finally:
            process.kill()
            process.join()

    def close(self) -> None:
        self.kill(*self._processes)
        self._ports.close()

    def _spawn(self, name: str, function: Callable[[Any], None], argument: object) -> BaseProcess:
        log = self.directory / f"{name}.log"
        process = self._context.Process(target=child.run, args=(log, function, argument))
        process.daemon = True  # An interrupted campaign must not wait for it.
        process.start()
        return process


async def _ended(process: BaseProcess) -> int:
    while (code := process.exitcode) is None:
        await asyncio.sleep(POLL_S / 2)
    return code
