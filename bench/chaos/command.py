"""Turns the options of `flo chaos` into a plan, and carries it out."""

import asyncio
import math
import os
import secrets
import tempfile
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import click

from bench.chaos import catalog, hooks_faults, hooks_file
from bench.chaos.client_access import ClientConnectSettings
from bench.chaos.cluster import NODES, PARTITIONS, ChaosCluster
from bench.chaos.command_folder import claim
from bench.chaos.command_process import run_apart
from bench.chaos.command_run import ChaosRunPlan, conduct
from bench.chaos.defects import DEFECTS, check_possible
from bench.chaos.deploy_faults import NEEDS_RUNS
from bench.chaos.hooks_cluster import (
    ClusterLayout,
    ClusterNotReady,
    HookControlledCluster,
    layout_of,
)
from bench.chaos.hooks_file import HooksConfig, HooksError
from bench.chaos.loads.catalog import ABOUT, LOADS
from bench.chaos.power import build_shim, find_compiler
from bench.chaos.rounds import ChaosSettings as Schedule
from flo import FloClient, UnauthorizedError
from flo._rpc.endpoints import asks_for_tls
from flo._util.display import escaped
from flo.cli.common import output
from flo.cli.common.connecting import run_with_client
from flo.cli.common.credentials import SECRET_FLAG, TlsFiles
from flo.cli.common.settings import Settings
from flo.cli.config.errors import ConfigurationError

_DURATION_S = 60.0
_FAULT_S = (0.5, 3.0)
"""The same in runs of any length, so that a seed always means the same faults."""
_TOGETHER = 0.2


@dataclass(frozen=True)
class ChaosOptions:
    """As they were given; `duration` is in milliseconds."""

    duration: int | None
    rounds: int | None
    seed: int | None
    faults: Sequence[str]
    loads: Sequence[str]
    plant: str | None
    lists: bool
    hurt: Path | None
    out: Path | None
    keep: bool


class CannotStart(Exception):
    """The options are right, but the machine or the cluster lacks something."""


def carry_out(settings: Settings, options: ChaosOptions) -> int:
    """Returns the exit code. Raises click.UsageError."""
    if options.lists:
        _list(settings)
        return output.EXIT_OK
    try:
        # Not in the folder, whose name may have a space, at which LD_PRELOAD splits.
        with tempfile.TemporaryDirectory(prefix="flo-chaos-") as scratch:
            plan = plan_of(settings, options, Path(scratch))
            return run_apart(partial(conduct, plan, _folder(options.out, plan.settings.seed)))
    except HooksError as error:
        raise ConfigurationError(escaped(f"{options.hurt}: {error}")) from error
    except CannotStart as error:
        if settings.output_format == "json":
            output.print_error_fields("CANNOT_START", str(error))
        else:
            click.echo(escaped(f"flo: {error}"), err=True)
        return output.EXIT_FAILED
    except KeyboardInterrupt:
        return output.EXIT_INTERRUPTED


def plan_of(settings: Settings, options: ChaosOptions, scratch: Path) -> ChaosRunPlan:
    """Raises click.UsageError, HooksError and CannotStart."""
    groups = _chosen("--faults", options.faults, catalog.GROUPS)
    loads = _chosen("--loads", options.loads, LOADS) or list(LOADS)
    _check_together(settings, options)
    unlimited_s = math.inf if options.rounds else _DURATION_S
    schedule = Schedule(
        secrets.randbelow(1_000_000) if options.seed is None else options.seed,
        rounds_max=options.rounds or 1 << 32,
        faults_s=options.duration / 1000 if options.duration else unlimited_s,
        fault_s=_FAULT_S,
        together=_TOGETHER,
    )
    if options.hurt is None:
        plan = _own(schedule, groups, loads, options.plant, scratch)
    else:
        plan = _hooked(schedule, groups, hooks_file.read(options.hurt), settings)
    had = [each for each in groups or catalog.GROUPS if each not in plan.left_out]
    return replace(
        plan,
        loads=[LOADS[name] for name in loads],
        arguments=["--faults", ",".join(had), "--loads", ",".join(loads), *plan.arguments],
        keep=options.keep,
        as_json=settings.output_format == "json",
    )


def _chosen(option: str, given: Sequence[str], known: Collection[str]) -> list[str]:
    """In the order of `known`, so that the order of the names does not change a seed's faults."""
    names = [name.strip() for each in given for name in each.split(",")]
    for name in names:
        _check_known(option, name, known)
    return [name for name in known if name in names]


def _check_known(option: str, name: str, known: Collection[str]) -> None:
    if name not in known:
        remedy = hooks_file.meant(name, known)
        raise click.BadParameter(f"{name[:80]!r} is unknown: {remedy}", param_hint=option)


def _check_together(settings: Settings, options: ChaosOptions) -> None:
    if options.plant is not None:
        _check_known("--plant", options.plant, DEFECTS)
    if options.hurt is None and "client.host" in settings.flags:
        raise click.UsageError(
            "flo chaos starts its own cluster, so omit --host. To inject faults into the cluster "
            "at that address, add --hurt with a hooks file: see docs/reference/chaos.md"
        )
    if "client.namespace" in settings.flags:
        raise click.UsageError("flo chaos creates its own namespace: omit --namespace")
    if options.hurt is not None and options.plant is not None:
        raise click.UsageError("--plant works only on nodes that flo chaos starts: omit --hurt")


def _own(
    schedule: Schedule, groups: list[str], loads: list[str], defect: str | None, scratch: Path
) -> ChaosRunPlan:
    if defect is not None:
        try:
            check_possible()
        except ValueError as error:
            raise CannotStart(str(error)) from error
    unloaded = {} if "runs" in loads else {"deploy": NEEDS_RUNS}
    if "deploy" in groups:
        _refuse(unloaded, click.UsageError)
    wanted = groups or [each for each in catalog.GROUPS if each not in unloaded]
    kinds, left_out = catalog.possible(wanted, None)
    shim = None
    # Only where it is needed, since it slows every write.
    if left_out and (compiler := find_compiler()):
        try:
            shim = build_shim(compiler, scratch)
        except OSError as error:
            left_out = dict.fromkeys(left_out, str(error))
        else:
            kinds, left_out = catalog.possible(wanted, shim)
    if groups:
        _refuse(left_out, CannotStart)
    about = f"its own cluster of {NODES} nodes and {PARTITIONS} partitions"
    return ChaosRunPlan(
        replace(schedule, names=tuple(kinds), shim=shim),
        loads=(),
        subject=partial(ChaosCluster, shim=shim, has_clocks=True, defect=defect),
        about=about + f", with the planted defect {defect}" * bool(defect),
        arguments=["--plant", defect] if defect else [],
        left_out=left_out if groups else left_out | unloaded,
    )


def _hooked(
    schedule: Schedule, groups: list[str], hooks: HooksConfig, settings: Settings
) -> ChaosRunPlan:
    wanted, possible = groups or list(catalog.GROUPS), hooks_faults.groups_with(hooks.commands)
    left_out = {each: hooks_faults.why_not(each) for each in wanted if each not in possible}
    if groups:
        _refuse(left_out, HooksError)
    had = {each: possible[each] for each in wanted if each in possible}
    namespace = f"chaos-{secrets.token_hex(6)}"
    layout = _layout(settings, hooks, namespace)
    tls = settings.credentials.tls or TlsFiles(None, None, None)
    reach = ClientConnectSettings(
        ",".join(layout.addresses.values()),
        namespace=namespace,
        key=settings.credentials.key,
        has_tls=settings.credentials.tls is not None or asks_for_tls(settings.host),
        authority_file=_absolute(tls.ca),
        certificate_file=_absolute(tls.certificate),
        certificate_key_file=_absolute(tls.key),
    )
    return ChaosRunPlan(
        replace(schedule, names=tuple(kind for each in had.values() for kind in each), groups=had),
        loads=(),
        subject=lambda folder: HookControlledCluster(
            Path(tempfile.mkdtemp(prefix="run-", dir=folder)), hooks, layout, reach
        ),
        about=f"cluster {layout.cluster_id} of {len(layout.addresses)} nodes and"
        f" {layout.partitions} partitions, in the namespace {reach.namespace}",
        arguments=["--hurt", str(hooks.path), *_access(settings, reach)],
        left_out=left_out,
    )


def _refuse(left_out: Mapping[str, str], error: type[Exception]) -> None:
    for group, reason in left_out.items():
        raise error(f"--faults {group} is not possible: {reason}")


def _layout(settings: Settings, hooks: HooksConfig, namespace: str) -> ClusterLayout:
    found: list[ClusterLayout] = []

    async def look(client: FloClient) -> int:
        found.append(await layout_of(client, hooks, settings.timeout_ms))
        try:
            await client.stream.delete("none", namespace=namespace)
        except UnauthorizedError as error:
            raise CannotStart(
                "flo chaos creates and deletes a namespace: pass an API key with admin "
                "permission in all namespaces"
            ) from error
        return output.EXIT_OK

    try:
        code = asyncio.run(run_with_client(settings, look))
    except ClusterNotReady as error:
        raise CannotStart(f"cannot inject faults into this cluster: {error}") from error
    if not found:
        raise SystemExit(max(code, output.EXIT_USAGE))
    return found[0]


def _access(settings: Settings, reach: ClientConnectSettings) -> list[str]:
    """The options that lead to the same cluster. A key itself must not get into a report."""
    files = {
        "--config": _absolute(settings.config_file),
        "--key-file": _absolute(settings.flags.get("client.key_file")),
        SECRET_FLAG: _absolute(settings.key_flags.get(SECRET_FLAG)),
        "--tls-ca": reach.authority_file,
        "--tls-cert": reach.certificate_file,
        "--tls-key": reach.certificate_key_file,
    }
    named = [word for flag, path in files.items() if path for word in (flag, path)]
    return ["--host", settings.host, *["--tls"] * reach.has_tls, *named]


def _absolute(path: str | None) -> str | None:
    return os.path.abspath(path) if path else None


def _folder(given: Path | None, seed: int) -> Path:
    try:
        return claim(given, seed)
    except OSError as error:
        raise ConfigurationError(
            escaped(f"cannot use the folder {error.filename}: {error.strerror}.")
            + " Pass a new or empty folder with --out"
        ) from error


def _list(settings: Settings) -> None:
    faults = {group: list(kinds) for group, kinds in catalog.GROUPS.items()}
    if settings.output_format == "json":
        output.print_json({"faults": faults, "loads": ABOUT, "defects": DEFECTS})
        return
    kinds = [("" if at else g, k) for g, each in faults.items() for at, k in enumerate(each)]
    output.print_table(("--faults", "KINDS"), kinds, align=("<", "<"), shorten=False)
    for header, rows in ((("--loads", "TRAFFIC"), ABOUT), (("--plant", "DEFECT"), DEFECTS)):
        click.echo()
        output.print_table(header, rows.items(), align=("<", "<"), shorten=False)
