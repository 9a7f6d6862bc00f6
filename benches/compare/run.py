"""What all sections share: the state of a run, the turns of the systems, and the accounting of CPU time."""

import contextlib
import itertools
import re
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from compare import jobs, juicefs, resp
from compare.resp import Driven
from compare.results import Product, Sample, Section
from compare.systems import System
from compare.systems.system import Setup
from compare.workloads import KEYS, FileSystem, Plain, Queue, Steps, Workload
from measure import processes
from measure.generator import Failed

#: The warm-up before a measurement, as a share of the section's time for one.
WARM_UP = 0.2
SETTLE_S_MAX = 180

Figures = dict[str, float]


def say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


@dataclass
class Run:
    """A section while it is measured."""

    name: str
    section: Section
    setup: Setup
    chosen: list[str]
    big_keys: int
    memory_mib: int
    scale: float
    round: int = 0

    def scaled(self, count: int) -> int:
        return max(1, round(count * self.scale))

    def systems(self, *kinds: type[System]) -> list[type[System]]:
        """Those of these systems that were asked for and are installed."""
        found = []
        for kind in (kind for kind in kinds if kind.name in self.chosen):
            if kind.program not in self.setup.programs:
                self.skip(f"{kind.program} was not found (`--{kind.program}`).")
                continue
            title, version = kind(self.setup).product()
            self.section.products[kind.name] = Product(title + kind.variant, version, kind.write_promise,
                                                       kind.read_promise)
            found.append(kind)
        return found

    def rounds(self) -> Iterator[int]:
        for number in range(1, self.section.rounds + 1):
            self.round = number
            yield number

    def skip(self, why: str) -> None:
        if why not in self.section.skipped:
            self.section.skipped.append(why)
            say(f"{self.name}: skipped: {why}")

    @contextlib.contextmanager
    def attempt(self, system: str, workload: str = "") -> Iterator[None]:
        """Notes a failure and goes on, so that one failure does not cost the whole run."""
        try:
            yield
        except (Failed, OSError) as failure:
            self.section.failures.setdefault(system, {})[workload] = " ".join(str(failure).split())
            say(f"{self.name}: {system} {workload} FAILED: {failure}")

    def record(self, system: str, workload: str, figures: Figures, thread: str = "") -> None:
        rounded = {name: round(value, 3) for name, value in figures.items()}
        self.section.samples.append(Sample(self.round, system, workload, rounded, thread))
        shown = ", ".join(f"{name} {value:,.1f}" for name, value in figures.items() if name != "ops")
        when = f" {self.round}/{self.section.rounds}" if self.round else ""
        say(f"{self.name}{when}: {system} {workload}: {shown} {thread}".rstrip())

    def has_failed(self, system: str, workload: str) -> bool:
        return workload in self.section.failures.get(system, {})

    def measure(self, kind: type[System], workload: str, work: Callable[..., Figures], *arguments: object) -> None:
        """Records `work(system, *arguments)`, unless it has failed in an earlier round.

        The servers are new, so that they flush and compact nothing that another measurement has written.
        """
        if not self.has_failed(kind.name, workload):
            with self.attempt(kind.name, workload), kind(self.setup) as system:
                self.record(kind.name, workload, work(system, *arguments))

    def cost(self, system: System, workload: Workload, port: int = 0, seconds: float | None = None) -> Figures:
        """Warms up and measures one workload. A `Plain` one needs no port."""
        usual_s = self.section.seconds
        if isinstance(workload, Queue):
            with jobs.running(workload, port) as watch:
                # The jobs go on after the window, so there is no calm to wait for.
                return timed(system, lambda: watch(2 * usual_s), settles=False)
        if isinstance(workload, FileSystem):
            program = self.setup.programs[juicefs.PROGRAM]
            volume = juicefs.create_volume(program, port, system.directory)
            return timed(system, lambda: juicefs.drive(program, volume, workload, usual_s), settles=True)
        if isinstance(workload, Steps):
            wait = system.wait if workload.writes else ""
            resp.drive(port, workload, WARM_UP * usual_s, wait, max(1, workload.prepare))
            settle(system)
            return timed(system, lambda: resp.drive(port, workload, usual_s, wait), workload.writes)
        self.warm_up(system, workload)
        return timed(system, lambda: system.drive(workload, seconds or usual_s * workload.length, self.seed()),
                     workload.writes)

    def warm_up(self, system: System, plain: Plain) -> None:
        # Beyond memory, a write goes without: what it made a store flush or compact would count for no operation.
        if not (plain.writes and system.setup.memory_mib):
            system.drive(plain, WARM_UP * self.section.seconds, self.seed() + 1)
            if plain.writes:
                settle(system)

    def seed(self) -> int:
        """Differs for each measurement, so that none finds its keys in a cache because an earlier one read them."""
        return 2 * len(self.section.samples) + 1


def settle(system: System) -> None:
    """Waits until the replicas have caught up, and flushes and compactions have ended."""
    system.wait_until("the replicas have caught up", system.is_replicated)
    # A large compaction can wait for the disk, and look calm for a moment.
    is_large = system.setup.memory_mib or system.setup.keys > KEYS
    looks, look_s = (3, 0.25) if is_large else (2, 0.04)
    if not processes.wait_calm(system.pids(), 0.15, looks, look_s, SETTLE_S_MAX):
        raise Failed(f"the servers were still busy {SETTLE_S_MAX} s after the last request")


def fill(system: System) -> None:
    system.load()
    settle(system)


def compaction_us(system: System) -> int:
    threads = processes.threads_us(system.pids())
    return sum(used for (_, name), used in threads.items() if re.search(system.compaction_threads, name))


def timed(system: System, drive: Callable[[], Driven], settles: bool) -> Figures:
    """The CPU time per operation. With `settles`, it includes the work that the servers put off."""
    pids = system.pids()

    def storage() -> Figures:
        if not system.setup.memory_mib:
            return {}
        return {"compaction_us": compaction_us(system), "read_kib": processes.read_bytes(pids) / 1024}

    storage_before, before = storage(), processes.cpu_us(pids)
    driven = drive()
    if settles:
        settle(system)
    used = processes.cpu_us(pids) - before
    if not driven.ops:
        raise Failed("no operation finished")
    return {"ops": driven.ops, "per_s": driven.per_s, "cpu_us": used / driven.ops,
            **{name: (total - storage_before[name]) / driven.ops for name, total in storage().items()}}


def timed_count(system: System, ops: int, work: Callable[[], object]) -> Figures:
    """The CPU time per operation of work whose size is known, with what the servers put off."""
    def drive() -> Driven:
        began = time.perf_counter()
        work()
        return Driven(ops=ops, per_s=ops / (time.perf_counter() - began))

    return timed(system, drive, settles=True)


def peak_rss_mib(system: System) -> float:
    """The peak resident memory of the largest server."""
    return max(processes.rss_mb(pid, peak=True) for pid in system.pids()) * 1e6 / 2**20


@contextlib.contextmanager
def loaded_once(run: Run, kinds: list[type[System]], setup: Setup,
                load: Callable[[System], None]) -> Iterator[list[System]]:
    """Loading takes minutes, so each system is loaded once, and idles during the turns of the others."""
    with contextlib.ExitStack() as stack:
        loaded = []
        for kind in kinds:
            with run.attempt(kind.name), contextlib.ExitStack() as unless_loaded:
                system = unless_loaded.enter_context(kind(setup))
                load(system)
                stack.push(unless_loaded.pop_all())
                loaded.append(system)
        yield loaded


def take_turns(run: Run, loaded: list[System], rows: Sequence[Workload], work: Callable[..., Figures]) -> None:
    for _ in run.rounds():
        for workload, system in itertools.product(rows, loaded):
            if not run.has_failed(system.name, workload.name):
                with run.attempt(system.name, workload.name):
                    run.record(system.name, workload.name, work(system, workload))
