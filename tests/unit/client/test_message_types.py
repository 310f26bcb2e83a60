"""The shapes of the message types of LangChain, Pydantic AI and Anthropic, and subclasses of
scalars, as results and arguments of steps."""

import os
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from enum import IntEnum, StrEnum
from typing import IO, Annotated, Any, Literal, Required, TypedDict

import pydantic
import pytest
from django.utils.safestring import SafeString
from typing_extensions import TypeAliasType

from flo import App, Context, ValidationError
from flo.functions._store.values import UNKNOWN, codec_of
from flo.testing import record, run


class Answer(pydantic.BaseModel, extra="allow"):
    content: str
    type: Literal["answer"] = "answer"


class AnswerChunk(Answer):
    type: Literal["chunk"] = "chunk"


class ToolAnswer(pydantic.BaseModel, extra="allow"):
    call_id: str
    type: Literal["tool"] = "tool"

    @pydantic.model_validator(mode="before")
    @classmethod
    def _as_text(cls, data):
        return data | {"call_id": str(data["call_id"])}


AnyAnswer = Annotated[Answer | ToolAnswer | AnswerChunk, pydantic.Field(discriminator="type")]

Content = TypeAliasType("Content", str | Mapping[str, "Content"] | Sequence["Content"] | Any)


@dataclass
class ReturnPart:
    content: Content
    at: datetime = field(default_factory=lambda: datetime.now(UTC))
    kind: Literal["return"] = "return"


@dataclass
class FilePart:
    data: bytes
    kind: Literal["file"] = "file"


@dataclass
class ImagePart(FilePart):
    @staticmethod
    def narrow(part):
        return ImagePart(part.data)


@dataclass
class Request:
    parts: Sequence[Annotated[ReturnPart | FilePart, pydantic.Discriminator("kind")]]
    image: Annotated[FilePart, pydantic.AfterValidator(ImagePart.narrow)] | None = None


class TextBlock(pydantic.BaseModel, extra="allow"):
    text: str
    type: Literal["text"]


class TextParam(TypedDict, total=False):
    text: Required[str]
    type: Required[Literal["text"]]


class ImageParam(TypedDict, total=False):
    data: Required[str | IO[bytes] | os.PathLike[str]]
    type: Required[Literal["image"]]


class MessageParam(TypedDict):
    content: str | Iterable[TextParam | ImageParam | TextBlock]


class Size(StrEnum):
    BIG = "big"


class Level(IntEnum):
    LOW = 1


class Share(float):
    pass


class Moment(datetime):
    pass


BLOCKS = [TextBlock(text="a", type="text"), {"text": "a", "type": "text"}]
MESSAGES = {
    "tagged models": (
        list[AnyAnswer],
        [Answer(content="a"), AnswerChunk(content="b"), ToolAnswer(call_id=1)],
    ),
    "annotated dataclasses": (
        list[Request],
        [Request([ReturnPart({"a": [1]}), FilePart(b"\xff")])],
    ),
    "one annotated dataclass": (Request, Request([ReturnPart("a")])),
    "dicts among models": (MessageParam, {"content": [*BLOCKS, {"data": "a", "type": "image"}]}),
}


@pytest.mark.parametrize("name", MESSAGES)
def test_a_message_is_a_result_and_an_argument(name):
    (kind, value), calls = MESSAGES[name], []

    async def ask(*history) -> kind:
        calls.append(history)
        return value

    @App(edition=2).function
    async def agent(ctx: Context) -> kind:
        answer = await ctx.step(ask)
        answer = await ctx.step(ask, answer)
        await ctx.sleep(1)
        return answer

    assert run(agent) == value
    assert calls == [(), (value,)]


def test_pydantic_checks_what_it_converts_and_may_narrow_a_class():
    codec, value = codec_of(Request), Request([], FilePart(b"a"))
    codec.verify(value, codec.encode(value, "it"), "it")
    with pytest.raises(ValidationError, match="pydantic cannot serialize"):
        codec.encode(Request([1]), "it")
    with pytest.raises(ValidationError, match=r"it at \$.parts: Field required"):
        codec.decode(b"{}", "it")


@pytest.mark.parametrize("edition", [1, 2])
def test_a_step_whose_result_breaks_its_conversion_runs_once(edition):
    calls = []

    class Broken(pydantic.BaseModel):
        def model_dump(self, **_):
            raise KeyError("gone")

    async def ask() -> Broken:
        calls.append(1)
        return Broken()

    @App(edition=edition).function
    async def agent(ctx: Context) -> None:
        await ctx.step(ask)

    assert "the result of step ask cannot be converted: KeyError" in record(agent).error
    assert calls == [1]


@pytest.mark.parametrize(
    ("annotation", "value", "kind"),
    [
        *((each, SafeString("<b>"), str) for each in (str, Any, str | None, Literal["<b>"])),
        *((str, Size.BIG, str), (int, Level.LOW, int), (float, Level.LOW, float)),
        *((float, Share(0.5), float), (Any, Share(0.5), float)),
        (datetime, Moment(2030, 1, 1, tzinfo=UTC), datetime),
    ],
    ids=range(10),
)
def test_an_equal_subclass_of_a_scalar_is_stored_as_the_scalar(annotation, value, kind):
    codec = codec_of(dict[str, annotation])
    codec.verify({"a": value}, data := codec.encode({"a": value}, "it"), "it")
    back = codec.decode(data, "it")["a"]
    assert (back, type(back)) == (value, kind)


def test_a_message_may_be_the_subclass_of_a_scalar():
    UNKNOWN.verify(SafeString("a"), data := UNKNOWN.encode(SafeString("a"), "it"), "it")
    assert data == b'"a"'
