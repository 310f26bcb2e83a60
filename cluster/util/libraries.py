"""Which optional libraries this node has, as of its start."""

from importlib.util import find_spec

HAS_FILTERS = find_spec("cel_expr_python") is not None
"""Whether its engine can evaluate filters in CEL."""
