"""Tells the writes of a consumer from those of a producer, whichever client sends them."""

from contextvars import ContextVar


class HandlerScope:
    """The time in which code handles a message, record or run. Its writes may use the credit of a
    full namespace or disk. A task or thread that inherits it is a producer after `close`."""

    __slots__ = ("is_open",)

    def __init__(self) -> None:
        self.is_open = False

    def open(self) -> None:
        self.is_open = True
        current_scope.set(self)

    def open_in_caller(self, attempts: int = 0) -> None:
        """For a loop, whose caller may be a handler, and remain one after the loop."""
        if not is_in_handler():
            self.open()
            attempt_limit.set(attempts)

    def close(self) -> None:
        self.is_open = False

    def __enter__(self) -> None:
        self.open()

    def __exit__(self, *_: object) -> None:
        self.close()


current_scope: ContextVar[HandlerScope | None] = ContextVar("flo handler", default=None)
attempt_limit: ContextVar[int] = ContextVar("flo attempt limit", default=0)
"""That of the handler, while its scope is open; 0 if it is unknown, or there is none."""


def is_in_handler() -> bool:
    scope = current_scope.get()
    return scope is not None and scope.is_open
