"""A client's arguments from the variables that the command line reads."""

import os
import sys
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from flo._rpc.caller import timeout_s
from flo._rpc.credentials import context_of_files, key_from, key_in_file
from flo._rpc.endpoints import parse_endpoints
from flo._rpc.identity import checked_identity
from flo._validation.names import encode_namespace
from flo.exceptions import InvalidEndpointError, ValidationError

if TYPE_CHECKING:
    from ssl import SSLContext

_PLAIN: dict[str, tuple[str, Callable[[str], object]]] = {
    "endpoint": ("FLO_HOST", parse_endpoints),
    "namespace": ("FLO_NAMESPACE", encode_namespace),
    "timeout_ms": ("FLO_TIMEOUT_MS", timeout_s),
    "cluster_identity": ("FLO_CLUSTER_IDENTITY", checked_identity),
}
"""By argument, its variable and its check."""
DIRECTORY_ARGUMENTS = (
    *("namespace", "timeout_ms", "debug", "retry", "in_flight_max", "observer", "tracing"),
    "cluster_identity",
)
"""The arguments that apply to the client of a directory."""
_TLS_FILES = ("FLO_TLS_CA", "FLO_CLIENT_CERT", "FLO_CLIENT_CERT_KEY")
DIRECTORY_AT_IMPORT = os.environ.get("FLO_EMBEDDED")
INHERITED_TEST_DIRECTORY, *REPLACED_BY_PARENT = os.environ.get(
    "FLO_DJANGO_TEST_DIRECTORY", ""
).split("\n")


def export_test_directory(directory: str, replaced: set[str]) -> None:
    """Tells the subprocesses of Django's tests which directories to replace, and by which."""
    os.environ["FLO_DJANGO_TEST_DIRECTORY"] = "\n".join([directory, *replaced])


def is_under_pytest() -> bool:
    """The variable exists from pytest 8.2 on."""
    is_program = sys.argv[0].endswith(("pytest", "py.test", "pytest/__main__.py"))
    return is_program or bool(os.environ.keys() & {"PYTEST_VERSION", "PYTEST_XDIST_WORKER"})


def names_django_settings() -> bool:
    return "DJANGO_SETTINGS_MODULE" in os.environ


def client_arguments(given: Mapping[str, object]) -> dict[str, object]:
    """`given`, and the variables for the rest; with FLO_EMBEDDED, `directory` replaces `endpoint`.
    Raises ValidationError, InvalidEndpointError."""
    variables = {name: value for name, value in os.environ.items() if value}
    found = dict(given)
    for argument, (name, check) in _PLAIN.items():
        if argument not in found and name in variables:
            try:
                check(variables[name])
            except (InvalidEndpointError, ValidationError) as error:
                raise type(error)(f"{error} [{name}]") from error
            found[argument] = variables[name]
    if "endpoint" not in given and "FLO_EMBEDDED" in variables:
        if "endpoint" in found:
            raise ValidationError("FLO_HOST and FLO_EMBEDDED are both set: unset one of them")
        kept = {name: found[name] for name in found if name not in ("key", "tls", "connector")}
        return {"directory": variables["FLO_EMBEDDED"], **kept}
    if "endpoint" not in found and "FLO_CONFIG" in variables:
        # The default could be another cluster than that of the commands.
        raise ValidationError(
            "only the command line reads the file in FLO_CONFIG: set FLO_HOST for the Python client"
        )
    if "key" not in found:
        found["key"] = _key(variables)
    if "tls" not in found:
        found["tls"] = _tls(variables)
    return {"endpoint": "localhost:9000", **found}


def _key(variables: Mapping[str, str]) -> str | None:
    if key := variables.get("FLO_KEY"):
        return key_from(key, "FLO_KEY")
    path = variables.get("FLO_KEY_FILE")
    return key_in_file(path, "FLO_KEY_FILE") if path else None


def _tls(variables: Mapping[str, str]) -> "bool | SSLContext":
    switch = variables.get("FLO_TLS", "false")
    is_on = {"true": True, "1": True, "false": False, "0": False}.get(switch.lower())
    if is_on is None:
        raise ValidationError(f"FLO_TLS must be true or false, not {switch!r}")
    ca, certificate, key = map(variables.get, _TLS_FILES)
    if key and not certificate:
        raise ValidationError("FLO_CLIENT_CERT_KEY needs its certificate: set FLO_CLIENT_CERT")
    return context_of_files(ca, certificate, key, _TLS_FILES) if ca or certificate else is_on
