"""What programs see of secrets."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class SecretInfo:
    """A secret without its value. `revision` counts its changes from 1; times are unix ms."""

    name: str
    revision: int
    description: str
    created_ms: int
    updated_ms: int


class Secrets(Mapping[str, str]):
    """`ctx.secrets`: those of the declared secrets that are set. Printing it shows no values."""

    def __init__(self, declared: Sequence[str], values: Mapping[str, str]) -> None:
        self._declared = declared
        self._values = {name: values[name] for name in declared if name in values}

    def __getitem__(self, name: str) -> str:
        if name in self._values:
            return self._values[name]
        if name in self._declared:
            raise KeyError(f"the secret {name} is not set: set it with `flo secret set {name}`")
        raise KeyError(f"the function does not declare the secret {name}: add it to secrets=")

    def __iter__(self) -> Iterator[str]:
        return iter(self._values)

    def __len__(self) -> int:
        return len(self._values)

    def __repr__(self) -> str:
        return f"<Secrets {list(self._values)}>"


NO_SECRETS = Secrets((), {})
