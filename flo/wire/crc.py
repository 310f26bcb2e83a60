"""The CRC-32 of zlib. ISA-L computes the same several times as fast, where it has a wheel."""

from collections.abc import Callable
from typing import Final

__all__ = ("crc32",)

try:
    from isal.isal_zlib import crc32 as _fastest
except ImportError:
    from zlib import crc32 as _fastest

crc32: Final[Callable[..., int]] = _fastest
