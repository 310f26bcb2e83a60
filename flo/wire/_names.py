"""Refuses to be a part of another package named `flo`. Imported before all else."""

import sys

if not hasattr(sys.modules["flo"], "__distribution__"):
    raise ImportError(
        "another package named `flo`, probably the official SDK (flo-python), was installed over "
        "that of flo-cluster. Install them in separate environments: here, run `pip uninstall "
        "flo-python` and `pip install --force-reinstall flo-cluster`"
    )
