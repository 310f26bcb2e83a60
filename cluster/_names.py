"""Names the clash if another package is found as `flo`. Imported before all else."""

import sys


def _check() -> None:
    missing: ImportError | None = None
    try:
        import flo._version  # noqa: F401
    except ImportError as error:
        missing = error
    found = sys.modules.get("flo")
    if missing is None and hasattr(found, "__distribution__"):
        return
    if missing is not None and found is None:
        raise missing  # It says what is wrong with the package.
    raise ImportError(
        "the server needs the package `flo` of flo-cluster, but `import flo` finds "
        f"{getattr(found, '__file__', found)}. If that is the official SDK (flo-python), install "
        "it in a separate environment; if it is your own module, rename it"
    ) from missing


_check()
