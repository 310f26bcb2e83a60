"""Keeps a project's own `bench/` and `cluster` out of `python -m bench`. Imported first."""

from flo.cli.common.output import need_package

need_package("bench")
need_package("cluster")
