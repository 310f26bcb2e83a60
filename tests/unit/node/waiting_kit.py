"""Test doubles for calls that wait."""


class Sleeper:
    """A call that notes what happens to it."""

    def __init__(
        self, name: str, *topics: bytes, until: float = 10.0, is_write: bool = True
    ) -> None:
        self.name = name
        self.topics = topics
        self.wait_until = until
        self.is_write = is_write
        self.ticket = 0
        self.line = b""
        self.heard: list[str] = []
        self.order: list[str] = []

    def woken(self, line: bytes) -> None:
        self.heard.append("woken")
        self.order.append(self.name)
        self.line = line

    def again(self) -> None:
        self.heard.append("again")
        self.order.append(self.name)

    def stays(self) -> None:
        pass

    def wait_over(self) -> None:
        self.heard.append("over")

    def on_not_leader(self, leader: int) -> None:
        self.heard.append(f"leader {leader}")


class Looked(Sleeper):
    """Counts how often it is looked at."""

    looks = 0

    def __getattribute__(self, name: str) -> object:
        if name == "is_write":
            self.looks += 1
        return super().__getattribute__(name)
