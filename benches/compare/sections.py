"""The sections of the benchmark. In each, the systems take turns for each row, so that noise hits all alike."""

import contextlib
import dataclasses
import itertools
import os
import shutil
import tempfile
import time
from collections.abc import Callable
from functools import partial

from compare import emulated_disk, jobs, juicefs, page_cache, redis_benchmark, resp, workloads
from compare.broad_mix import broad_mix
from compare.large_database import large_database
from compare.resp import Driven
from compare.results import BROAD_MIX, COLD_KEYS, EMULATED, LARGE_DATABASE
from compare.run import WARM_UP, Figures, Run, fill, loaded_once, peak_rss_mib, say, settle, take_turns, timed
from compare.systems import Etcd, Kvrocks, MyDataStore, MyDataStoreOs, System, Valkey, ValkeyMemory, ValkeyWait
from compare.systems.single import SingleKvrocks, SingleMyDataStore, SingleValkey
from compare.systems.system import REPLICAS
from compare.workloads import FileSystem, Load, Mix, Plain, Queue, Steps, Test, Workload
from measure import generator, machine, processes
from measure.generator import Failed

IO_THREADS = 4
#: Enough connections that a pause of some milliseconds keeps no request of an open loop from being sent.
OPEN_CLIENTS = 200
#: A file system in memory, for the latency without a disk.
TMPFS = "/dev/shm"
#: The disk space for a key on all replicas of both systems, with logs and room for compaction.
DISK_BYTES_PER_KEY = 1_800
PROGRESS_S = 10


def one_node(run: Run) -> None:
    if (program := run.setup.programs.get(redis_benchmark.PROGRAM)) is None:
        run.skip(f"{redis_benchmark.PROGRAM} was not found (`--{redis_benchmark.PROGRAM}`).")
        return
    run.section.libraries[redis_benchmark.PROGRAM] = redis_benchmark.version(program)
    kinds, seconds = run.systems(SingleMyDataStore, SingleValkey), run.section.seconds
    for _ in run.rounds():
        for test, load, kind in itertools.product(workloads.ONE_NODE, workloads.LOADS, kinds):
            run.measure(kind, load.name_of(test), one_test, program, test, load, seconds)
        for load, kind in itertools.product(workloads.LOADS, kinds):
            run.measure(kind, load.name_of(workloads.MIX), mixed, workloads.MIX, load, seconds)


def on_emulated_disk(run: Run, work: Callable[[Run], None], read_us: int) -> None:
    with contextlib.ExitStack() as stack:
        try:
            directory = stack.enter_context(emulated_disk.mounted(run.setup.parent, read_us))
        except Failed as failure:
            run.skip(f"The emulated disk is not available: {str(failure).rstrip('.')}.")
            return
        run.section.settings.update(write_us=emulated_disk.WRITE_US, read_us=read_us)
        run.section.sync_us = round(machine.sync_us(directory)[0])
        say(f"{run.name}: an append with fdatasync takes {run.section.sync_us} µs on the emulated disk")
        work(dataclasses.replace(run, setup=dataclasses.replace(run.setup, parent=directory)))


def one_test(system: System, program: str, test: Test, load: Load, seconds: float) -> Figures:
    if test.name == "get":
        resp.load(system.port(), test.keys, value_bytes=redis_benchmark.VALUE_BYTES)
    else:
        redis_benchmark.send(program, system.port(), test, workloads.FILLING, workloads.KEYS)
    settle(system)
    return timed(system, lambda: redis_benchmark.drive(program, system.port(), test, load, seconds), settles=True)


def mixed(system: System, mix: Mix, load: Load, seconds: float) -> Figures:
    fill(system)
    report = system.bench("--read-share", mix.read_share, "--distribution", "uniform", "-c", load.clients,
                          "-P", load.pipeline, "--warmup", WARM_UP * seconds, "--seconds", seconds)
    return {"ops": report["result"]["ops"], "per_s": report["result"]["rate"],
            "read_p99_us": generator.latency(report, "read")["p99_us"]}


def suits(kind: type[System], workload: Workload) -> bool:
    if kind is Etcd:
        # It has no commands of Redis, and no databases.
        return isinstance(workload, Plain) and not workload.in_database
    # WAITAOF changes no read, and no library sends it. A lone client would mostly wait for the report that an idle
    # replica makes once a second.
    return not kind.wait or (isinstance(workload, Steps) and workload.writes and workload.clients > 1)


def three_nodes(run: Run) -> None:
    def row(system: System, workload: Workload) -> Figures:
        if isinstance(workload, Plain) and not workload.in_database:
            fill(system)
            return run.cost(system, workload)
        port = system.database_port()
        resp.load(port, run.setup.keys)
        settle(system)
        return run.cost(system, workload, port)

    kinds = run.systems(MyDataStore, Valkey, ValkeyWait, Kvrocks, Etcd)
    available = workloads.THREE_NODES
    if program := run.setup.programs.get(juicefs.PROGRAM):
        run.section.libraries["JuiceFS"] = juicefs.version(program)
    else:
        run.skip(f"{juicefs.PROGRAM} was not found (`--{juicefs.PROGRAM}`).")
        available = [workload for workload in available if not isinstance(workload, FileSystem)]
    for _ in run.rounds():
        for workload, kind in itertools.product(available, kinds):
            if suits(kind, workload):
                run.measure(kind, workload.name, row, workload)


def cold_keys(run: Run) -> None:
    def load(system: System) -> None:
        for strings in (workloads.SHORT_STRINGS, workloads.LONG_STRINGS):
            resp.load(system.port(), strings.keys, value_bytes=strings.value_bytes, prefix=strings.prefix)
        settle(system)

    def row(system: System, workload: Steps) -> Figures:
        reads_before = page_cache.device_reads(system.directory)
        with page_cache.kept_empty(system.directory):
            driven = resp.drive(system.port(), workload, run.section.seconds)
        reads = page_cache.device_reads(system.directory) - reads_before
        settle(system)
        return {"ops": driven.ops, "per_s": driven.per_s, "device_reads": reads / driven.ops}

    with loaded_once(run, run.systems(SingleMyDataStore, SingleKvrocks), run.setup, load) as loaded:
        take_turns(run, loaded, workloads.COLD_KEYS, row)


def plain(run: Run) -> None:
    def row(system: System, workload: Plain) -> Figures:
        fill(system)
        # These two write too slowly to fill a memtable in any time that the run can spare.
        seconds = run.section.seconds / 2 if isinstance(system, Kvrocks | Etcd) else None
        return run.cost(system, workload, seconds=seconds)

    kinds = run.systems(MyDataStore, MyDataStoreOs, Valkey, ValkeyMemory, Kvrocks, Etcd)
    for _ in run.rounds():
        for workload, kind in itertools.product(workloads.PLAIN, kinds):
            if kind.has_weak_reads or not workload.weak:
                run.measure(kind, workload.name, row, workload)


def applications(run: Run) -> None:
    def row(system: System, workload: Steps | Queue) -> Figures:
        port = system.database_port()
        resp.call(port, "SCRIPT", "LOAD", workloads.UNLOCK)
        resp.load(port, run.setup.keys)
        settle(system)
        return run.cost(system, workload, port)

    kinds = run.systems(MyDataStore, MyDataStoreOs, Valkey, ValkeyMemory, ValkeyWait, Kvrocks)
    available: list[Steps | Queue] = []
    for workload in workloads.APPLICATIONS:
        if isinstance(workload, Queue):
            library = workload.title.split()[0]
            if (version := jobs.version(workload)) is None:
                run.skip(f"{workload.interpreter[0]} could not load {library}.")
                continue
            run.section.libraries[library] = version
        available.append(workload)
    for _ in run.rounds():
        for workload, kind in itertools.product(available, kinds):
            if suits(kind, workload):
                run.measure(kind, workload.name, row, workload)


def commands(run: Run) -> None:
    def row(system: System, workload: Steps) -> Figures:
        fill(system)
        return run.cost(system, workload, system.port())

    for kind in run.systems(MyDataStore):
        for _ in run.rounds():
            for workload in workloads.COMMANDS:
                run.measure(kind, workload.name, row, workload)


def threads(run: Run) -> None:
    for kind in run.systems(MyDataStore):
        if "--io-threads" not in kind(run.setup).output("serve", "--help"):
            run.skip("This build of MyDataStore has no I/O threads.")
            return
        run.section.settings["io_threads"] = IO_THREADS
        for _ in run.rounds():
            for workload, count in itertools.product(workloads.THREADS, (0, IO_THREADS)):
                setup = dataclasses.replace(run.setup, io_threads=count)
                with run.attempt(kind.name, f"{workload.name}/{count}"), kind(setup) as system:
                    fill(system)
                    busiest_thread(run, system, workload, count)


def busiest_thread(run: Run, system: System, workload: Plain, io_threads: int) -> None:
    node = system.pids()[:1]
    run.warm_up(system, workload)
    before = processes.threads_us(node)
    if (found := sum(name.startswith("mds-io-") for _, name in before)) != io_threads:
        raise Failed(f"the node has {found} I/O threads instead of {io_threads}")
    ops = system.drive(workload, run.section.seconds, run.seed()).ops
    used = processes.threads_us(node) - before
    (_, name), busiest = used.most_common(1)[0]
    figures = {"ops": ops, "busiest_us": busiest / ops, "node_us": used.total() / ops}
    run.record(system.name, f"{workload.name}/{io_threads}", figures, name)


def latency(run: Run) -> None:
    places = {"half-load": run.setup}
    if os.access(TMPFS, os.W_OK):
        places["half-load-tmpfs"] = dataclasses.replace(run.setup, parent=TMPFS)
    kinds = run.systems(MyDataStore, MyDataStoreOs, Valkey, ValkeyMemory, Kvrocks)
    for _ in run.rounds():
        for name, setup in places.items():
            for kind in kinds:
                with run.attempt(kind.name, name), kind(setup) as system:
                    run.record(kind.name, name, half_load(system, run.section.seconds))


def half_load(system: System, seconds: float) -> Figures:
    fill(system)
    load = ("--workload", "a", "--warmup", seconds / 15)
    maximum = system.bench(*load, "-c", workloads.CLIENTS, "--seconds", seconds / 3)["result"]["rate"]
    settle(system)
    began, stolen = time.monotonic(), machine.stolen()
    report = system.bench(*load, "-c", OPEN_CLIENTS, "--seconds", seconds, "--rate", round(maximum / 2))
    stolen_share = (machine.stolen() - stolen) / (time.monotonic() - began) / (os.cpu_count() or 1)
    took, loop = generator.latency(report), report["result"]["open_loop"]
    return {
        "ops": took["ops"], "per_s": loop["intended_rate"], "p50_ms": took["p50_us"] / 1e3,
        "p99_ms": took["p99_us"] / 1e3, "p99_to_p50": took["p99_us"] / took["p50_us"],
        "late_p99_ms": loop["send_delay"]["p99_us"] / 1e3, "unsent": loop["unsent"],
        "stolen_percent": 100 * stolen_share,
    }


def beyond_memory(run: Run) -> None:
    setup = dataclasses.replace(run.setup, keys=run.big_keys, memory_mib=run.memory_mib)
    run.section.settings.update(keys=run.big_keys, memory_mib=run.memory_mib)
    needed, free = setup.keys * DISK_BYTES_PER_KEY, shutil.disk_usage(setup.parent or tempfile.gettempdir()).free
    if free < needed:
        run.skip(f"{setup.keys:,} keys need {needed / 1e9:.0f} GB of disk, and {free / 1e9:.0f} GB were free.")
        return
    with loaded_once(run, run.systems(MyDataStore, Kvrocks), setup, partial(load_many, run)) as loaded:
        take_turns(run, loaded, workloads.BEYOND_MEMORY, run.cost)
        for system in loaded:
            with run.attempt(system.name):
                run.record(system.name, "size", {
                    "peak_rss_mib": peak_rss_mib(system),
                    "disk_mib": processes.disk_mb(system.directory) * 1e6 / 2**20 / REPLICAS,
                })


def load_many(run: Run, system: System) -> None:
    began = said_at = time.monotonic()

    def progress(done: int) -> None:
        nonlocal said_at
        if time.monotonic() - said_at >= PROGRESS_S:
            said_at = time.monotonic()
            say(f"{run.name}: {system.name} loaded {done:,} of {run.big_keys:,} keys in {said_at - began:.0f} s")

    def load() -> Driven:
        system.load(progress)
        return Driven(system.setup.keys, system.setup.keys / (time.monotonic() - began))

    run.record(system.name, "load", timed(system, load, settles=True))


#: Each section, and the length of its measurements as a multiple of `--seconds`. With 0, it counts operations.
SECTIONS: dict[str, tuple[Callable[[Run], None], float]] = {
    "one-node": (one_node, 1),
    EMULATED: (partial(on_emulated_disk, work=one_node, read_us=0), 1),
    "three-nodes": (three_nodes, 1),
    COLD_KEYS: (partial(on_emulated_disk, work=cold_keys, read_us=emulated_disk.READ_US), 1),
    BROAD_MIX: (broad_mix, 0),
    LARGE_DATABASE: (large_database, 0),
    "plain": (plain, 1),
    "applications": (applications, 0.4),
    "commands": (commands, 0.5),
    "threads": (threads, 0.8),
    "latency": (latency, 2),
    "beyond-memory": (beyond_memory, 1),
}
