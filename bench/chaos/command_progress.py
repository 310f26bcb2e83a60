"""Shows on stderr how far a run is."""

import asyncio
import shutil
import time
from contextlib import suppress

import click

from bench.chaos.load import LoadContext
from bench.chaos.result import RoundResult
from flo._util.display import escaped
from flo.cli.common import output

_EVERY_S = 0.2
_ERASE = "\r\x1b[K"


class ProgressDisplay:
    """A terminal has one changing line; a pipe gets a line for each round."""

    def __init__(self, scene: LoadContext, *, is_live: bool | None = None) -> None:
        self._scene = scene
        self._is_live = output.is_terminal("stderr") if is_live is None else is_live
        self._told = 0

    async def follow(self) -> None:
        """Until it is cancelled."""
        try:
            while True:
                self.show()
                await asyncio.sleep(_EVERY_S)
        finally:
            self.show()
            if self._is_live:
                _write(_ERASE)

    def show(self) -> None:
        if self._is_live:
            _write(_ERASE + self._state()[: shutil.get_terminal_size().columns - 1])
            return
        for each in self._scene.rounds.done[self._told :]:
            if each.healed_s is None:
                return
            self._told += 1
            self.tell(
                f"{_clock(each.began_s)} round {self._told}: {_faults(each)}, healed after"
                f" {each.healed_s - each.began_s:.1f} s; {self._scene.meter.total:,} calls"
            )

    def tell(self, text: str) -> None:
        """A line that stays."""
        _write(f"{_ERASE * self._is_live}flo: {escaped(text)}\n")

    def _state(self) -> str:
        scene, done = self._scene, self._scene.rounds.done
        if not scene.meter.total:
            return "starting ..."
        if scene.healed.is_set():
            doing = "reading everything back, and checking ..."
        elif not done:
            doing = "waiting for all workloads ..."
        else:
            doing = f"round {len(done)}: {_faults(done[-1])}"
            doing += ", healed" * (done[-1].healed_s is not None)
        since = _clock(time.monotonic() - scene.meter.began)
        return f"{since}  {scene.meter.total:,} calls  {doing}"


def _clock(seconds: float) -> str:
    return f"{int(seconds) // 60}:{int(seconds) % 60:02}"


def _faults(one: RoundResult) -> str:
    nodes = f" (node{'s' * (len(one.nodes) > 1)} {', '.join(map(str, one.nodes))})"
    return " + ".join(one.names) + nodes * bool(one.nodes)


def _write(text: str) -> None:
    # A closed pipe or terminal must not keep the run from healing and writing its report.
    with suppress(OSError):
        click.echo(text, err=True, nl=False, color=True)
