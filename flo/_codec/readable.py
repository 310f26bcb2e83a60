"""The methods by which values, messages and records are decoded."""

from typing import Any, TypeVar, overload

from flo._codec.payloads import decode, parse

_T = TypeVar("_T")


class Readable:
    """Base class of the results that hold stored data."""

    __slots__ = ()

    def _data(self) -> bytes:
        raise NotImplementedError

    def text(self) -> str:
        """Returns the data decoded as UTF-8, or the digits of a counter.

        Raises:
            ValueError: The data is missing, or not valid UTF-8.
        """
        return self._data().decode()

    def json(self) -> Any:
        """Returns the data parsed as JSON, or the number of a counter.

        Raises:
            ValueError: The data is missing, or not valid JSON.
        """
        return parse(self._data())

    @overload
    def into(self, cls: type[_T]) -> _T: ...

    @overload
    def into(self, cls: object) -> Any: ...

    def into(self, cls: object) -> Any:
        """Decodes the data by the annotations of a type.

        Args:
            cls: Any type that a function's input may have, such as `int`, `list[date]`, a dataclass
                or a pydantic model. `str` gives the text.

        Raises:
            ValueError: The data does not fit the type. The message names the field.
            TypeError: JSON cannot hold this type.
        """
        return decode(self._data(), cls)
