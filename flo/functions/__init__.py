"""Jobs and durable functions. `flo` exports the public names; DESIGN.md explains the parts."""

from typing import TYPE_CHECKING

from flo._lazy import lazy_attributes

if not TYPE_CHECKING:
    __getattr__, __dir__ = lazy_attributes(__name__, {})
