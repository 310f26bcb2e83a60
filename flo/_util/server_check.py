"""Makes sure that `import cluster` finds the server."""

from importlib.util import find_spec
from pathlib import Path

from flo._util.system import IS_POSIX, NO_SERVER


def check_server() -> None:
    """Raises ImportError on Windows, and if another module named `cluster` is found first."""
    if not IS_POSIX:
        raise ImportError(NO_SERVER)
    spec = find_spec("cluster")
    if spec is None:
        return  # The import says it.
    places = list(spec.submodule_search_locations or ())
    if not any(Path(place, "embedded.py").exists() for place in places):
        own = Path(__file__).parents[2] / "cluster"
        raise ImportError(
            f"`import cluster` finds {spec.origin or places[0]}, not the server of Flo in {own}."
            " Rename that module, or run Python where it is not found: `flo` and `python -P` leave"
            " out the current directory"
        )
