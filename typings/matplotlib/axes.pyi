from collections.abc import Sequence

class Axis:
    def set_major_formatter(self, formatter: str) -> None: ...

class Axes:
    xaxis: Axis
    def plot(
        self,
        x: Sequence[float],
        y: Sequence[float],
        *,
        label: str = ...,
        linewidth: float,
        linestyle: str = ...,
        marker: str = ...,
        markersize: float = ...,
        color: str = ...,
    ) -> object: ...
    def set_ylabel(self, ylabel: str) -> object: ...
    def set_xlabel(self, xlabel: str) -> object: ...
    def set_xscale(self, value: str, *, base: float) -> None: ...
    def set_yscale(self, value: str, *, nonpositive: str = ...) -> None: ...
    def set_ylim(self, bottom: float) -> object: ...
    def grid(self, *, alpha: float, axis: str = ...) -> None: ...
    def axvline(self, x: float, *, color: str, linestyle: str, linewidth: float) -> object: ...
    def annotate(
        self,
        text: str,
        xy: tuple[float, float],
        xytext: tuple[float, float],
        *,
        xycoords: tuple[str, str],
        rotation: float,
        horizontalalignment: str,
        verticalalignment: str,
        fontsize: float,
        arrowprops: dict[str, object],
    ) -> object: ...
    def legend(
        self, *, loc: str, bbox_to_anchor: tuple[float, float] = ..., frameon: bool
    ) -> object: ...
    def get_legend_handles_labels(self) -> tuple[list[object], list[str]]: ...
