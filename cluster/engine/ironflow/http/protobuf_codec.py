"""Messages of Connect as protobuf, with classes that the runtime builds from `schema`.

The descriptors say only what the wire needs: text is bytes, an enum a number, and a map a list of
pairs. They are of proto2, where every field knows whether it was sent.
"""

from functools import cache
from math import isfinite
from sys import float_info
from typing import Any

from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import DecodeError
from google.protobuf.message_factory import GetMessageClass

from cluster.engine.ironflow.calls import Message, invalid
from cluster.engine.ironflow.schema import (
    ENUMS,
    INTEGERS,
    ITEMS_MAX,
    MESSAGES,
    METHODS,
    NULL,
    Field,
    clamped,
    fields_of,
)

VALUES_MAX = 1 << 19
"""In the payloads of one request. A MiB of JSON holds no more."""

_EXACT_MAX = 2**53
_SECONDS = range(-62_135_596_800, 253_402_300_800)
"""The years 1 to 9999."""
_STANDARD = {
    "time": "seconds:1:i64 nanos:2:i32",
    "span": "seconds:1:i64 nanos:2:i32",
    "mask": "paths:1:str*",
    "entry": "key:1:str value:2:str",
    "object": "pairs:1:pair*",
    "pair": "key:1:str value:2:value",
    "list": "items:1:value*",
    "value": "null:1:i32 number:2:f64 text:3:str flag:4:bool object:5:object list:6:list",
}
"""Protobuf's own Timestamp, Duration, FieldMask, Struct, ListValue and Value, and the items of
a map."""
_SCALARS = {
    "str": FieldDescriptorProto.TYPE_BYTES,
    "json": FieldDescriptorProto.TYPE_BYTES,
    "bool": FieldDescriptorProto.TYPE_BOOL,
    "f64": FieldDescriptorProto.TYPE_DOUBLE,
    "i32": FieldDescriptorProto.TYPE_INT32,
    "i64": FieldDescriptorProto.TYPE_INT64,
    "u64": FieldDescriptorProto.TYPE_UINT64,
    **dict.fromkeys(ENUMS, FieldDescriptorProto.TYPE_INT32),
}


def decode(shape: str, body: bytes) -> Message:
    """Raises ApiError."""
    try:
        return _MessageDecoder().message(shape, _classes()[shape].FromString(body))
    except DecodeError:
        raise invalid(
            "the body is not a valid protobuf message for this method, or nests more than 30 "
            "levels deep"
        ) from None
    except UnicodeDecodeError:
        raise invalid("the protobuf message contains a string that is not valid UTF-8") from None


def encode(shape: str, message: Message) -> bytes:
    target = _classes()[shape]()
    _fill(target, shape, message)
    return bytes(target.SerializeToString())


@cache
def _on_wire(shape: str) -> dict[int, Field]:
    """By number, with a payload as two fields."""
    found = {}
    for field in fields_of(shape).values():
        if field.twin:
            found[field.number] = field._replace(kind="object")
            found[field.twin] = Field(f"{field.name}_value", field.twin, "value", twin=field.number)
        elif field.kind == "map":
            found[field.number] = field._replace(kind="entry", is_list=True)
        elif field.number:
            found[field.number] = field
    return found


@cache
def _classes() -> dict[str, Any]:
    names = {name: name for name in (*_STANDARD, *MESSAGES)}
    for shapes in METHODS.values():
        for shape in shapes:
            names.setdefault(shape, f"Message{len(names)}")
    file = FileDescriptorProto(name="api.proto", package="api", syntax="proto2")
    for shape, name in names.items():
        described = file.message_type.add(name=name)
        for field in _on_wire(_STANDARD.get(shape, shape)).values():
            each = described.field.add(name=field.name, number=field.number)
            each.label = each.LABEL_REPEATED if field.is_list else each.LABEL_OPTIONAL
            each.type = _SCALARS.get(field.kind, each.TYPE_MESSAGE)
            if field.kind not in _SCALARS:
                each.type_name = f".api.{field.kind}"
    built = DescriptorPool().AddSerializedFile(file.SerializeToString()).message_types_by_name
    return {shape: GetMessageClass(built[name]) for shape, name in names.items()}


class _MessageDecoder:
    def __init__(self) -> None:
        self._values_left = VALUES_MAX

    def message(self, shape: str, source: Any) -> Message:
        message: Message = {}
        fields = _on_wire(shape)
        for described, given in source.ListFields():
            field = fields[described.number]
            if field.is_list:
                if len(given) > ITEMS_MAX:
                    raise invalid(f"{field.name} has {len(given)} items: at most {ITEMS_MAX}")
                items = [self._field(field, each) for each in given]
                kept: Any = [each for each in items if each is not None or field.kind == "value"]
                message[field.name] = dict(kept) if field.kind == "entry" else kept
            elif field.twin and field.kind == "value":
                message[fields[field.twin].name] = self._value(given)
            elif (read := self._field(field, given)) is not None:
                message.setdefault(field.name, read)
        return message

    def _field(self, field: Field, given: Any) -> object:
        kind = field.kind
        if kind == "str":
            return given.decode()
        if kind in ENUMS:
            for name, number in ENUMS[kind].numbers.items():
                if number == given:
                    return name
            if given:
                raise invalid(f"invalid {field.name} {given}: expected a value of {kind}")
            return None
        if kind in _SCALARS:
            return _finite(given) if kind == "f64" else given
        if kind == "time":
            if given.seconds not in _SECONDS or not 0 <= given.nanos < 10**9:
                raise invalid(f"{field.name} must be a time in the years 1 to 9999")
            return given.seconds * 1000 + given.nanos // 10**6
        if kind == "span":
            if not (0 <= given.seconds < 10**9 and 0 <= given.nanos < 10**9):
                raise invalid(f"{field.name} must be a duration from 0 to 30 years")
            return given.seconds * 1000 + given.nanos // 10**6
        if kind == "entry":
            return given.key.decode(), given.value.decode()
        if kind == "mask":
            return [each.decode() for each in self._counted(given.paths)]
        if kind == "object":
            return self._object(given)
        return self._value(given) if kind == "value" else self.message(kind, given)

    def _object(self, source: Any) -> dict[str, object]:
        return {pair.key.decode(): self._value(pair.value) for pair in self._counted(source.pairs)}

    def _value(self, source: Any) -> object:
        for described, given in source.ListFields():
            match described.name:
                case "text":
                    return given.decode()
                case "number":
                    is_whole = given.is_integer() and abs(given) <= _EXACT_MAX
                    return int(given) if is_whole else _finite(given)
                case "flag":
                    return given
                case "object":
                    return self._object(given)
                case "list":
                    return [self._value(each) for each in self._counted(given.items)]
        return None

    def _counted(self, items: Any) -> Any:
        self._values_left -= len(items)
        if self._values_left < 0:
            raise invalid(f"the payloads have more than {VALUES_MAX} values: send less at a time")
        return items


def _finite(number: float) -> float:
    if not isfinite(number):
        raise invalid(f"{number} is not a finite number, so JSON cannot represent it")
    return number


def _fill(target: Any, shape: str, message: Message) -> None:
    fields = fields_of(shape)
    for name, value in message.items():
        field = fields.get(name)
        if value is None or field is None or not field.number:
            continue
        kind = field.kind
        if kind in _SCALARS:
            if field.is_list:
                getattr(target, name).extend([_scalar(kind, each) for each in value])
            else:
                setattr(target, name, _scalar(kind, value))
        elif kind == "map":
            for key, text in value.items():
                getattr(target, name).add(key=_scalar("str", key), value=_scalar("str", text))
        elif field.is_list:
            for each in value:
                _fill_part(getattr(target, name).add(), kind, each)
        elif field.twin and not isinstance(value, dict):
            _fill_value(getattr(target, f"{name}_value"), None if value is NULL else value)
        else:
            _fill_part(getattr(target, name), kind, value)


def _scalar(kind: str, value: Any) -> object:
    if kind == "str":
        return value.encode(errors="replace")
    if kind in ENUMS:
        return ENUMS[kind].numbers[value]
    return clamped(kind, value) if kind in INTEGERS else value


def _fill_part(target: Any, kind: str, value: Any) -> None:
    target.SetInParent()
    if kind in ("time", "span"):
        target.seconds, target.nanos = value // 1000, value % 1000 * 10**6
    elif kind == "mask":
        target.paths.extend([_scalar("str", each) for each in value])
    elif kind == "value":
        _fill_value(target, value)
    elif kind in MESSAGES:
        _fill(target, kind, value)
    else:
        for key, inner in value.items():
            _fill_value(target.pairs.add(key=key.encode(errors="replace")).value, inner)


def _fill_value(target: Any, value: Any) -> None:
    if isinstance(value, str):
        target.text = value.encode(errors="replace")
    elif isinstance(value, bool):
        target.flag = value
    elif isinstance(value, int | float):
        target.number = float(max(-float_info.max, min(value, float_info.max)))
    elif isinstance(value, dict):
        _fill_part(target.object, "object", value)
    elif value is None:
        target.null = 0
    else:
        target.list.SetInParent()
        for each in value:
            _fill_value(target.list.items.add(), each)
