"""The section `broad-mix`: the CPU time of each case in MyDataStore and in Valkey, which have to reply alike."""

import contextlib
import dataclasses
import resource
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from compare import one_core, resp
from compare.mix import cases, clients, replies, search
from compare.mix.cases import Case, Route, Template
from compare.mix.commands import Batch, Source
from compare.resp import Driven, Reply
from compare.run import Figures, Run, loaded_once, settle, timed, timed_count
from compare.systems import MyDataStore, System, Valkey, certificates
from compare.systems.single import SingleMyDataStore, SingleValkey
from compare.systems.system import Ports, Setup
from measure.generator import Failed

#: MyDataStore and its peer, for each number of nodes.
PAIRS: dict[int, tuple[type[System], type[System]]] = {1: (SingleMyDataStore, SingleValkey), 3: (MyDataStore, Valkey)}
EMPTY_MEASUREMENTS = 5


@dataclass(frozen=True)
class Target:
    """A loaded system."""

    system: System
    ports: Ports
    #: The CPU time of a measurement without requests: that of idle servers, and of asking whether replicas lag.
    empty_us: float


@dataclass(frozen=True)
class Measured:
    figures: Figures
    replies: list[Reply]


def broad_mix(run: Run) -> None:
    data = {template: Source(template).take(template.ops) for template in cases.DATA}
    with tempfile.TemporaryDirectory(prefix="mds-compare-certificates-") as directory:
        certificates.create(run.setup.programs[MyDataStore.program], Path(directory))
        setup = dataclasses.replace(run.setup, rewrites_log=False, certificates=Path(directory))
        for nodes in cases.NODE_COUNTS:
            measure_pair(run, setup, nodes, data)


def measure_pair(run: Run, setup: Setup, nodes: int, data: dict[Template, list[Batch]]) -> None:
    if len(kinds := run.systems(*PAIRS[nodes])) < len(PAIRS[nodes]):
        run.skip("The broad mix needs both MyDataStore and Valkey.")
        return
    with loaded_once(run, kinds, setup, lambda system: load(system, data)) as loaded:
        if len(loaded) < len(kinds):
            return
        with run.attempt(MyDataStore.name), one_core.shared_with([pid for system in loaded for pid in system.pids()]):
            targets = [target_of(system) for system in loaded]
            measure_cases(run, targets, cases.BEFORE_SEARCHES, nodes)
            load_products(targets)
            measure_cases(run, targets, cases.SEARCHES, nodes)


def load(system: System, data: dict[Template, list[Batch]]) -> None:
    ports = system.ports()
    with clients.connected(ports) as client:
        for batches in data.values():
            client.send(batches)
    with clients.connected(ports, route=Route.CLUSTER) as client:
        client.send(data[cases.SESSION_DATA])
    settle(system)
    system.reopen()
    for script in cases.SCRIPTS.values():
        resp.call(system.database_port(), "SCRIPT", "LOAD", script)


def load_products(targets: Sequence[Target]) -> None:
    products = search.products()
    for target in targets:
        with clients.connected(target.ports) as client:
            client.send([[search.CREATE_INDEX], *products] if target.ports.has_search else products)
        settle(target.system)


def target_of(system: System) -> Target:
    ports = system.ports()
    settle(system)
    empty = [timed(system, lambda: Driven(ops=1, per_s=0), settles=True) for _ in range(EMPTY_MEASUREMENTS)]
    return Target(system=system, ports=ports, empty_us=min(figures["cpu_us"] for figures in empty))


def measure_cases(run: Run, targets: Sequence[Target], members: Sequence[Case], nodes: int) -> None:
    for case in members:
        if case.route is Route.COMMAND_LINE and not all(target.ports.command_line for target in targets):
            run.skip("The cases of the command line need valkey-cli or redis-cli beside the server.")
            continue
        # A case without the peer's replies is unchecked, so any failure counts as ours and fails the run.
        with run.attempt(MyDataStore.name, case.name_on(nodes)):
            measure_case(run, targets, case, nodes)


def measure_case(run: Run, targets: Sequence[Target], case: Case, nodes: int) -> None:
    source = Source(case.template)
    ops = run.scaled(case.template.ops)
    with contextlib.ExitStack() as stack:
        connected = [stack.enter_context(clients.connected(target.ports, case.route, case.subscribers))
                     for target in targets]

        def take_turn() -> list[Figures]:
            batches = source.take(ops)
            ours, theirs = (measure(target, client, batches, ops)
                            for target, client in zip(targets, connected, strict=True))
            replies.check(case.form, ours=ours.replies, theirs=theirs.replies)
            if case in cases.READS and not any(theirs.replies):
                raise Failed("no reply has any content, so the case misses its data")
            return [ours.figures, theirs.figures]

        # The first turn is the warm-up.
        take_turn()
        for _ in run.rounds():
            for target, figures in zip(targets, take_turn(), strict=True):
                run.record(target.system.name, case.name_on(nodes), figures)


def ended_children_us() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return (usage.ru_utime + usage.ru_stime) * 1e6


def measure(target: Target, client: clients.Client | clients.CommandLine, batches: Sequence[Batch],
            ops: int) -> Measured:
    received: list[Reply] = []
    children_before_us = ended_children_us()
    figures = timed_count(target.system, ops=ops, work=lambda: received.extend(client.send(batches)))
    # In a very short trial, the correction could exceed what was measured.
    figures["cpu_us"] -= min(target.empty_us / ops, figures["cpu_us"] / 2)
    if isinstance(client, clients.CommandLine):
        figures["client_us"] = (ended_children_us() - children_before_us) / ops
        figures["cpu_us"] += figures["client_us"]
    return Measured(figures=figures, replies=received)
