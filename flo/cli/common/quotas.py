"""What the commands for limits of queues and namespaces share."""

import click

from flo._util import display
from flo.cli.config.values import ValueProblemError, bytes_of
from flo.wire.limits import QUOTA_MAX


def max_bytes_of(_ctx: click.Context, _param: click.Parameter, value: str | None) -> int | None:
    if value is None:
        return None
    try:
        nbytes = bytes_of(value)
    except ValueProblemError as error:
        raise click.BadParameter(str(error)) from error
    except OverflowError:
        nbytes = QUOTA_MAX + 1
    if nbytes > QUOTA_MAX:
        raise click.BadParameter(
            f"the limit must be at most {QUOTA_MAX} bytes; 0 removes the limit"
        )
    return nbytes


def size(nbytes: int) -> str:
    if 0 < nbytes < 1 << 10:
        return f"{nbytes} B"
    return f"{nbytes / (1 << 30):,.1f} GiB" if nbytes >= 1 << 30 else display.size(nbytes)
