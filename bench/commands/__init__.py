"""The commands of `flo bench` and `python -m bench`."""
