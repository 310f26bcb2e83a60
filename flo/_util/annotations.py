"""Reads signatures and annotations of users' code, which may name types that are not defined yet.

From Python 3.14 on such names need no quotes, and a plain read raises NameError. Here they become
`ForwardRef` objects, which `typing.get_type_hints` resolves later.
"""

import inspect
import sys
from collections.abc import Callable, Mapping

if sys.version_info >= (3, 14):
    from annotationlib import Format, get_annotations


def signature_of(code: Callable[..., object], *, follow_wrapped: bool = True) -> inspect.Signature:
    if sys.version_info >= (3, 14):
        return inspect.signature(
            code, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF
        )
    return inspect.signature(code, follow_wrapped=follow_wrapped)


def annotations_of(code: Callable[..., object]) -> Mapping[str, object]:
    if sys.version_info >= (3, 14):
        return get_annotations(code, format=Format.FORWARDREF)
    return getattr(code, "__annotations__", {})
