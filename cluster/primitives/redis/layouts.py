"""Indexes of the fields of the operations that carry Redis commands."""

from __future__ import annotations

from typing import Final

# The arguments of a read or of a blocked call, after the namespace.
ARG_FLAGS_AT: Final = 1
ARG_COMMANDS_AT: Final = 2

# `WriteCommand` of `scripts/rounds.py`; `TakeCommand` of `waits.py` has the first two.
REDIS_FLAGS_AT: Final = 5
REDIS_COMMANDS_AT: Final = 6
REDIS_WATCHED_AT: Final = 7

# `EffectsCommand` of `scripts/rounds.py`.
EFFECTS_COMMANDS_AT: Final = 7
