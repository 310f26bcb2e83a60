"""The benches that need no clone of the repository."""

from bench.commands.access import access
from bench.commands.backup import backup
from bench.commands.collections import collections
from bench.commands.costs import client_cost, idle, queue_length
from bench.commands.damage import damage
from bench.commands.faults import endurance, failover, recovery
from bench.commands.files import compare, plot
from bench.commands.http import http
from bench.commands.ironflow import ironflow
from bench.commands.job_faults import job_faults
from bench.commands.libraries import libraries
from bench.commands.liveness import liveness
from bench.commands.members import members, rolling
from bench.commands.memory import memory
from bench.commands.overwrites import overwrites
from bench.commands.peers import peers
from bench.commands.processes import processes
from bench.commands.projections import projections
from bench.commands.redis import redis, redis_failover
from bench.commands.run import run
from bench.commands.runs import agent, find, flow_control, maps, runs, schedules, sleepers, tags
from bench.commands.scaling import scaling
from bench.commands.soak import soak
from bench.commands.storage import storage
from bench.commands.transactions import transactions
from bench.commands.workflows import workflow_costs, workflows

COMMANDS = {
    str(command.name): command
    for command in (
        *(run, compare, plot, peers, redis, http, access, runs, sleepers, find, workflows),
        *(workflow_costs, ironflow, projections, failover, endurance, recovery, members, rolling),
        *(liveness, backup, storage, idle, client_cost, queue_length, scaling, processes),
        agent,
        damage,
        flow_control,
        tags,
        schedules,
        libraries,
        job_faults,
        maps,
        memory,
        overwrites,
        collections,
        redis_failover,
        soak,
        transactions,
    )
}
COUNTERS_ELSEWHERE = (
    "`counters` needs the test suite's simulator, which is not installed: run `python -m bench "
    "counters` in a clone of the repository"
)
