"""The section `large-database`: one node and one Valkey with two million keys, which fit in memory."""

import dataclasses
from functools import partial

from compare import resp, workloads
from compare.run import Figures, Run, loaded_once, peak_rss_mib, settle, take_turns, timed, timed_count
from compare.systems import System
from compare.systems.single import SingleMyDataStore, SingleValkey
from compare.workloads import Steps


def large_database(run: Run) -> None:
    setup = dataclasses.replace(run.setup, keys=run.scaled(workloads.LARGE_KEYS), rewrites_log=False)
    run.section.settings.update(keys=setup.keys, ops=run.scaled(workloads.LARGE_OPS))
    with loaded_once(run, run.systems(SingleMyDataStore, SingleValkey), setup, partial(load, run)) as loaded:
        take_turns(run, loaded, workloads.LARGE_DATABASE, partial(measure, run))
        for system in loaded:
            with run.attempt(system.name):
                run.record(system.name, "size", {"peak_rss_mib": peak_rss_mib(system)})


def load(run: Run, system: System) -> None:
    elements = run.scaled(workloads.LARGE_ELEMENTS)
    settle(system)
    run.record(system.name, workloads.LOAD_STRINGS, timed_count(system, ops=system.setup.keys, work=system.load))
    for collection in workloads.LARGE_COLLECTIONS:
        work = partial(resp.load_collection, system.port(), collection, elements)
        run.record(system.name, collection.name, timed_count(system, ops=elements, work=work))


def measure(run: Run, system: System, steps: Steps) -> Figures:
    """Both systems get the same number of operations, so the slower one does not escape a flush by writing less."""
    scaled = dataclasses.replace(steps, keys=run.scaled(steps.keys))
    drive = partial(resp.drive, system.port(), scaled, seconds=0, at_least=run.scaled(workloads.LARGE_OPS))
    return timed(system, drive, settles=True)
