"""The results of a run, their file, and the statistics that the report shows."""

import dataclasses
import json
import re
import statistics
from dataclasses import dataclass, field
from pathlib import Path

from measure.generator import Failed

FORMAT = 1
#: The section `one-node` on the emulated slow disk.
EMULATED = "one-node-emulated"
#: One node on the emulated disk, whose keys are not in memory.
COLD_KEYS = "cold-keys"
BROAD_MIX = "broad-mix"
LARGE_DATABASE = "large-database"
#: The sections that measure a number of operations, instead of a time.
COUNTED = (BROAD_MIX, LARGE_DATABASE)
#: The sections that the manual shows. They are short enough to renew for each release.
LEADING = ("one-node", EMULATED, "three-nodes", COLD_KEYS, *COUNTED)


@dataclass
class Sample:
    """One workload on one system in one round."""

    round: int
    system: str
    workload: str
    figures: dict[str, float]
    #: In the section `threads`, the name of the busiest thread.
    thread: str = ""


@dataclass
class Product:
    """A system as it was measured."""

    title: str
    version: str
    write_promise: str
    read_promise: str


@dataclass
class Section:
    """All that one section has measured, and under which conditions."""

    date: str
    hardware: str
    sync_us: float
    rounds: int
    seconds: float
    #: Whether the run was too short or too small to be relied on.
    is_trial: bool
    took_s: float = 0
    settings: dict[str, int] = field(default_factory=dict)
    products: dict[str, Product] = field(default_factory=dict)
    libraries: dict[str, str] = field(default_factory=dict)
    samples: list[Sample] = field(default_factory=list)
    #: The reason for each failure, by system and workload. An empty workload stands for the whole system.
    failures: dict[str, dict[str, str]] = field(default_factory=dict)
    #: Sentences about what was not installed.
    skipped: list[str] = field(default_factory=list)

    def was_run(self) -> bool:
        """False if the whole section was skipped."""
        return bool(self.samples or self.failures)

    def has_failed(self, workload: str) -> bool:
        """Whether it has failed on any system."""
        return any(workload in failures for failures in self.failures.values())

    def by_round(self, system: str, workload: str, figure: str) -> dict[int, float]:
        return {sample.round: sample.figures[figure] for sample in self.samples
                if (sample.system, sample.workload) == (system, workload) and figure in sample.figures}

    def median(self, system: str, workload: str, figure: str) -> float | None:
        values = self.by_round(system, workload, figure).values()
        return statistics.median(values) if values else None

    def pooled(self, system: str, workloads: list[str], figure: str) -> float | None:
        """The mean per operation over all rounds, for a cost that only some rounds pay."""
        figures = [it.figures for it in self.samples if it.system == system and it.workload in workloads]
        return sum(it[figure] * it["ops"] for it in figures) / sum(it["ops"] for it in figures) if figures else None

    def ratios(self, above: tuple[str, str], below: tuple[str, str], figure: str = "cpu_us") -> list[float]:
        """The ratio between two pairs of system and workload, in each round that has both."""
        divisors = self.by_round(*below, figure)
        return [value / divisors[number] for number, value in self.by_round(*above, figure).items()
                if divisors.get(number)]


Results = dict[str, Section]


def save(results: Results, path: Path) -> None:
    sections = {name: dataclasses.asdict(section) for name, section in results.items()}
    text = json.dumps({"format": FORMAT, "sections": sections}, indent=1)
    # One line for each sample keeps the file short.
    text = re.sub(r'\{\s+"round":.*?"thread": "[^"]*"\s+\}', lambda found: json.dumps(json.loads(found[0])), text,
                  flags=re.DOTALL)
    temporary = path.with_name(path.name + ".new")
    temporary.write_text(text + "\n")
    temporary.replace(path)


def load(path: Path) -> Results:
    try:
        document = json.loads(path.read_bytes())
        if document["format"] != FORMAT:
            raise Failed(f"{path} has format {document['format']}, and this program reads format {FORMAT}")
        return {
            name: Section(**{**fields, "samples": [Sample(**sample) for sample in fields["samples"]],
                             "products": {key: Product(**product) for key, product in fields["products"].items()}})
            for name, fields in document["sections"].items()
        }
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise Failed(f"{path} does not hold results of this benchmark: {error!r}") from error
