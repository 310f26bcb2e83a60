from collections.abc import Callable

class ReplDict:
    def set(
        self,
        key: str,
        value: bytes,
        *,
        callback: Callable[[object, int], None] = ...,
        sync: bool = ...,
        timeout: float = ...,
    ) -> None: ...
