"""What 0.10.0 stored: level 13 adds only its own entry."""

import runpy
from pathlib import Path

_BEFORE = runpy.run_path(str(Path(__file__).parents[1] / "0.10.0" / "write.py"))
write = _BEFORE["write"]
end = _BEFORE["end"]
