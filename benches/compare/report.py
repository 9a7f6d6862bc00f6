"""Turns results into tables, into the generated blocks of docs/benchmarks.md and the README, and into a chart."""

import re
import statistics
import textwrap
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

from compare import chart, workloads
from compare.mix import cases
from compare.results import BROAD_MIX, COLD_KEYS, COUNTED, EMULATED, LARGE_DATABASE, LEADING, Results, Section
from compare.systems import ALL
from compare.workloads import Load, Workload
from measure.generator import Failed

COLUMNS = 120
OURS = "mydatastore"
NOT_MEASURED = "This run did not measure it."
REASON_COLUMNS_MAX = 160
BIG_WRITES = [workload.name for workload in workloads.BEYOND_MEMORY if workload.writes]
CORNER = "CPU time in µs (operations per second)"
#: Runs differ by up to a third, so the manual shows no third digit.
PUBLISHED_DIGITS = 2


def number(value: float | None, digits: int = 3) -> str:
    """So many significant digits, but at most two below 10."""
    if value is None:
        return ""
    value = float(f"{value:.{digits}g}")
    return f"{value:,.{0 if value >= 10 ** (digits - 1) or value == 0 else 1 if value >= 1 else 2}f}"


def times(ratio: float) -> str:
    """A ratio with two digits, such as 0.74 or 1.2."""
    return number(ratio, PUBLISHED_DIGITS)


def table(heads: Sequence[str], rows: Iterable[Sequence[str]], align: str = "---:") -> str:
    lines = ["| " + " | ".join(row) + " |" for row in (heads, *rows)]
    return "\n".join([lines[0], "|---|" + f"{align}|" * (len(heads) - 1), *lines[1:]]) if lines[1:] else NOT_MEASURED


def wrap(text: str, indent: str = "") -> str:
    return textwrap.fill(text, COLUMNS, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False)


def bullets(items: Iterable[str]) -> str:
    return "\n".join(wrap(f"- {item}", "  ") for item in dict.fromkeys(items))


def paragraphs(*texts: str) -> str:
    return "\n\n".join(text for text in texts if text)


def titles(sections: Iterable[Section]) -> dict[str, str]:
    """The systems of these sections, in the order of the columns."""
    found = {name: product.title for section in sections for name, product in section.products.items()}
    return {kind.name: found[kind.name] for kind in ALL if kind.name in found}


def groups(results: Results) -> list[tuple[str, str, Sequence[Workload]]]:
    """The parts of the main table: the name of the section, its title, and its rows."""
    found: list[tuple[str, str, Sequence[Workload]]] = [
        ("plain", "Cluster port", workloads.PLAIN), ("applications", "Single-Redis port", workloads.APPLICATIONS)]
    if big := results.get("beyond-memory"):
        title = f"{big.settings['keys']:,} keys in {big.settings['memory_mib']:,} MiB"
        found.append(("beyond-memory", title, workloads.BEYOND_MEMORY))
    return [group for group in found if group[0] in results and results[group[0]].samples]


def costs(results: Results, name: str, system: str, workload: Workload) -> dict[int, float]:
    """The CPU time of an operation in each round."""
    found = results[name].by_round(system, workload.name, "cpu_us")
    if name != "beyond-memory" or not workload.writes:
        return found
    # A compaction falls into one measurement, but the writes of all caused it, and a median would drop it. Slow writes
    # may not reach the next one at all, so they pay at least what a key of the load has paid.
    own = results[name].by_round(system, workload.name, "compaction_us")
    shared = max(results[name].pooled(system, writes, "compaction_us") or 0 for writes in (BIG_WRITES, ["load"]))
    return {turn: cost - own[turn] + shared for turn, cost in found.items()}


def cpu_us(results: Results, name: str, system: str, workload: Workload) -> float | None:
    found = costs(results, name, system, workload)
    return statistics.median(found.values()) if found else None


def cell(results: Results, name: str, system: str, workload: Workload, digits: int = 3) -> str:
    if workload.name in results[name].failures.get(system, {}):
        return "failed"
    cost, rate = cpu_us(results, name, system, workload), results[name].median(system, workload.name, "per_s")
    return f"{number(cost, digits)} ({number(rate, digits)})" if cost else ""


def trial_note(results: Results) -> str:
    is_trial = any(section.is_trial for section in results.values())
    return "**These figures are from a shortened trial run, and are not reliable.**" if is_trial else ""


def releases(section: Section) -> list[str]:
    """The measured products. The hash of a binary tells a reader nothing, so it stays in the file of the results."""
    names = (f"{product.title.partition(' with ')[0]} {product.version.partition(' (SHA-256')[0]}"
             for product in section.products.values())
    return list(dict.fromkeys(names))


def with_conditions(section: Section, figures: str) -> str:
    """A table of a leading section, which has its own date and build."""
    versions = [*releases(section), *(f"{name} {version}" for name, version in section.libraries.items())]
    ops = section.settings.get("ops")
    rounds = f"the {'mean' if ops else 'median'} of {section.rounds} measurements"
    length = f" of {ops:,} operations" if ops else f" of {section.seconds:g} s" if section.seconds else ""
    basis = ("one measurement" if section.rounds == 1 else rounds) + length
    disk = " on the emulated disk" if "write_us" in section.settings else ""
    return paragraphs(trial_note({"": section}), figures, wrap(
        f"Each figure is {basis}, on {section.date}: {', '.join(versions)}. The machine has "
        f"{section.hardware}. An append with `fdatasync` takes {section.sync_us:,.0f} µs{disk}."))


def rate_ratio(section: Section, name: str, peer: str = "valkey") -> float | None:
    found = section.ratios((OURS, name), (peer, name), "per_s")
    return statistics.median(found) if found else None


def rate(section: Section, name: str, peer: str = "valkey") -> str:
    """Our requests per second, and their ratio to the peer's."""
    if section.has_failed(name):
        return "failed"
    per_s = number(section.median(OURS, name, "per_s"), PUBLISHED_DIGITS)
    return f"{per_s} ({times(found)})" if (found := rate_ratio(section, name, peer)) else per_s


def geometric_mean(ratios: Sequence[float | None]) -> str:
    """Empty unless all rows have a ratio. A summary without the failed ones would look better than the run was."""
    found = [ratio for ratio in ratios if ratio]
    return times(statistics.geometric_mean(found)) if len(found) == len(ratios) else ""


def mean_of(section: Section, names: Sequence[str], peer: str) -> str:
    return geometric_mean([rate_ratio(section, name, peer) for name in names])


def mean_ratio(section: Section, load: Load) -> str:
    return mean_of(section, [load.name_of(test) for test in workloads.ONE_NODE], "valkey")


def cold_mean_ratio(section: Section) -> str:
    return mean_of(section, [workload.name for workload in workloads.COLD_KEYS], "kvrocks")


def read_p99(section: Section, system: str, load: Load) -> str:
    name = load.name_of(workloads.MIX)
    if name in section.failures.get(system, {}):
        return "failed"
    return number(section.median(system, name, "read_p99_us"), PUBLISHED_DIGITS)


def valkey_title(section: Section) -> str:
    return titles([section]).get("valkey", "Valkey")


def rate_title(section: Section) -> str:
    return f"Requests per second (ratio to {valkey_title(section)})"


def one_node(section: Section) -> str:
    tests, loads = workloads.ONE_NODE, workloads.LOADS
    heads = [load.title for load in loads]
    rows = [[test.title, *(rate(section, load.name_of(test)) for load in loads)] for test in tests]
    if all(means := [mean_ratio(section, load) for load in loads]):
        rows.append([f"**Geometric mean of all {len(tests)} ratios**", *(f"**{mean}**" for mean in means)])
    texts = [table([rate_title(section), *heads], rows)]
    if any(rates := [rate(section, load.name_of(workloads.MIX)) for load in loads]):
        texts.append(table([workloads.MIX.title, *heads], [
            [rate_title(section), *rates],
            *([f"p99 of the reads in {title}, µs", *(read_p99(section, system, load) for load in loads)]
              for system, title in titles([section]).items())]))
    return paragraphs(*texts)


def emulated_disk(section: Section) -> str:
    return f"an emulated slow disk, whose device takes {section.settings['write_us'] / 1000:g} ms for each write"


def one_node_emulated(section: Section) -> str:
    return paragraphs(wrap(f"The same on **{emulated_disk(section)}**:"), one_node(section))


def cold_keys(section: Section) -> str:
    def device_reads(system: str, name: str) -> str:
        return number(section.median(system, name, "device_reads"), PUBLISHED_DIGITS)

    rows = [[workload.title, rate(section, workload.name, "kvrocks"),
             *(device_reads(system, workload.name) for system in (OURS, "kvrocks"))]
            for workload in workloads.COLD_KEYS]
    if mean := cold_mean_ratio(section):
        rows.append([f"**Geometric mean of all {len(rows)} ratios**", f"**{mean}**", "", ""])
    return table(["", "Operations per second (ratio to Kvrocks)", "Device reads for each", "In Kvrocks"], rows)


def case_ratio(section: Section, case: cases.Case, nodes: int) -> float | None:
    name = case.name_on(nodes)
    found = section.ratios((OURS, name), ("valkey", name))
    return statistics.median(found) if found and not section.has_failed(name) else None


def mix_mean(section: Section, members: Sequence[cases.Case], nodes: int) -> str:
    return geometric_mean([case_ratio(section, case, nodes) for case in members])


def worst_case(section: Section, nodes: int) -> str:
    if not mix_mean(section, cases.COMPARABLE, nodes):
        return ""
    ratio, title = max((case_ratio(section, case, nodes) or 0, case.title) for case in cases.COMPARABLE)
    return f"{times(ratio)}: {title}"


def case_cost(section: Section, case: cases.Case, nodes: int) -> str:
    if section.has_failed(case.name_on(nodes)):
        return "failed"
    ratio = case_ratio(section, case, nodes)
    cost = number(section.median(OURS, case.name_on(nodes), "cpu_us"), PUBLISHED_DIGITS)
    return f"{cost} ({times(ratio)})" if ratio else ""


def broad_mix(section: Section) -> str:
    peer = valkey_title(section)
    heads = ["One node", "Three nodes"]
    families: dict[str, list[cases.Case]] = {}
    for case in cases.COMPARABLE:
        families.setdefault(case.family, []).append(case)

    def means(members: Sequence[cases.Case]) -> list[str]:
        return [mix_mean(section, members, nodes) for nodes in cases.NODE_COUNTS]

    def each_case(corner: str, members: Iterable[cases.Case]) -> str:
        return table([corner, *heads], [[case.title, *(case_cost(section, case, nodes) for nodes in cases.NODE_COUNTS)]
                                        for case in members])

    rows = [[family, str(len(members)), *means(members)] for family, members in families.items()]
    rows.append(["**Geometric mean of all cases**", str(len(cases.COMPARABLE)),
                 *(mean and f"**{mean}**" for mean in means(cases.COMPARABLE))])
    rows.append(["The worst case", "", *(worst_case(section, nodes) for nodes in cases.NODE_COUNTS)])
    return paragraphs(
        table([f"CPU time to {peer}'s, geometric mean", "Cases", *heads], rows),
        each_case(f"CPU time in µs (ratio to {peer})", (case for members in families.values() for case in members)),
        each_case(f"CPU time in µs (ratio to {peer} on its plain port)", cases.EXTRA))


def large_ratio(section: Section, name: str) -> float | None:
    """Of the means, because a flush or a compaction falls into only some rounds."""
    ours = section.pooled(OURS, [name], "cpu_us")
    theirs = section.pooled("valkey", [name], "cpu_us")
    return ours / theirs if ours and theirs and not section.has_failed(name) else None


def large_mean(section: Section) -> str:
    return geometric_mean([large_ratio(section, name) for name in workloads.LARGE_ROWS])


def large_database(section: Section) -> str:
    def row(title: str, values: Iterable[float | None], ratio: float | None) -> list[str]:
        return [title, *(number(value, PUBLISHED_DIGITS) for value in values), times(ratio) if ratio else ""]

    systems = (OURS, "valkey")
    rows = [row(title, (section.pooled(system, [name], "cpu_us") for system in systems), large_ratio(section, name))
            for name, title in workloads.LARGE_ROWS.items()]
    if mean := large_mean(section):
        rows.append([f"**Geometric mean of all {len(rows)} ratios**", "", "", f"**{mean}**"])
    peaks = [section.median(system, "size", "peak_rss_mib") for system in systems]
    peak_ratios = section.ratios((OURS, "size"), ("valkey", "size"), "peak_rss_mib")
    rows.append(row("Peak resident memory, MiB", peaks, next(iter(peak_ratios), None)))
    return table(["CPU time in µs", "MyDataStore", valkey_title(section), "Ratio"], rows)


def cost_rows(results: Results) -> list[list[str]]:
    """The README's rows that compare CPU time. Less is better there, so each cell names its unit."""
    rows = []

    def add(title: str, section: Section, means: Sequence[str]) -> None:
        cost = f"{' and '.join(means)} times the CPU time" if all(means) else "failed" if section.failures else ""
        rows.append([title, valkey_title(section), "", cost])

    if section := results.get(BROAD_MIX):
        add(f"One node and three nodes, one client: geometric mean of {len(cases.COMPARABLE)} cases of all families",
            section, [mix_mean(section, cases.COMPARABLE, nodes) for nodes in cases.NODE_COUNTS])
    if section := results.get(LARGE_DATABASE):
        add(f"One node, {section.settings['keys']:,} keys: geometric mean of {len(workloads.LARGE_ROWS)} tests",
            section, [large_mean(section)])
    return rows


def headline(results: Results) -> str:
    """The README's summary of the leading sections."""
    shown = {name: section for name, section in results.items() if name in LEADING and section.samples}
    rows = []

    def add(title: str, peer_title: str, section: Section, name: str, peer: str) -> None:
        if ratio := rate_ratio(section, name, peer):
            per_s = number(section.median(OURS, name, "per_s"), PUBLISHED_DIGITS)
            rows.append([title, peer_title, per_s, times(ratio)])

    if section := shown.get("three-nodes"):
        add("Three nodes: `SET`", "Valkey that waits for a replica (`WAITAOF`)", section, "database-set", "valkey-wait")
        add("Three nodes: `SET`", "Valkey that does not wait", section, "database-set", "valkey")
        add("Three nodes: `GET`", "Valkey", section, "database-get", "valkey")
    if section := shown.get(COLD_KEYS):
        add("One node, emulated disk: `GET` of 4 kB that are not in memory", "Kvrocks", section, "get-4k", "kvrocks")
        title = f"One node, emulated disk: geometric mean of {len(workloads.COLD_KEYS)} tests with such keys"
        rows.append([title, "Kvrocks", "", cold_mean_ratio(section)])
    for name, disk in (("one-node", "local disk"), (EMULATED, "emulated disk")):
        if section := shown.get(name):
            rows.append([f"One node, {disk}: geometric mean of {len(workloads.ONE_NODE)} tests", "Valkey", "",
                         mean_ratio(section, workloads.USUAL_LOAD)])
    rows += cost_rows(shown)
    figures = table([workloads.USUAL_LOAD.title, "Peer", "Operations per second", "Ratio to the peer"], rows)

    def versions(names: Iterable[str]) -> list[str]:
        measured = (release for name in names for release in releases(shown[name]))
        return list(dict.fromkeys(release for release in measured if not release.startswith("etcd")))

    of_costs = versions(name for name in shown if name in COUNTED)
    of_rates = versions(name for name in shown if name not in COUNTED) or of_costs
    note = f"All servers sync each write, and share one machine with the clients: {', '.join(of_rates)}."
    if not set(of_costs) <= set(of_rates):
        note += f" The CPU times are of {', '.join(of_costs)}."
    return paragraphs(trial_note(shown), figures.replace("|---|---:|", "|---|---|", 1), wrap(note))


def three_nodes(section: Section) -> str:
    systems = titles([section])
    results = {"three-nodes": section}
    return table([CORNER, *systems.values()], [
        [workload.title, *(cell(results, "three-nodes", system, workload, PUBLISHED_DIGITS) for system in systems)]
        for workload in workloads.THREE_NODES])


def main_table(results: Results) -> str:
    systems, rows = titles(results[name] for name, _, _ in groups(results)), []
    for name, title, members in groups(results):
        rows.append([f"**{title}**", *[""] * len(systems)])
        for workload in members:
            if any(cells := [cell(results, name, system, workload) for system in systems]):
                rows.append([workload.title, *cells])
    return paragraphs(trial_note(results), table([CORNER, *systems.values()], rows))


def ratios(results: Results) -> str:
    rows = []

    def add(title: str, by_round: Iterable[float]) -> None:
        if values := list(by_round):
            spread = f"{times(min(values))} to {times(max(values))}"
            rows.append([title, times(statistics.median(values)), spread])

    def to_peer(name: str, peer: str, members: Iterable[Workload], where: str) -> None:
        if name in results and peer in results[name].products:
            for workload in members:
                ours, theirs = (costs(results, name, system, workload) for system in (OURS, peer))
                add(f"{where}: {workload.title}, to {results[name].products[peer].title}",
                    (cost / theirs[turn] for turn, cost in ours.items() if turn in theirs))

    to_peer("plain", "valkey", workloads.PLAIN, "Cluster port")
    if section := results.get("commands"):
        add("Cluster port: `INCR` of a cold key, to our `SET`", section.ratios((OURS, "incr-cold"), (OURS, "set")))
    if (section := results.get("threads")) and (count := section.settings.get("io_threads")):
        for workload in workloads.THREADS:
            add(f"{workload.title}, the busiest thread with {count} I/O threads, to that with none",
                section.ratios((OURS, f"{workload.name}/{count}"), (OURS, f"{workload.name}/0"), "busiest_us"))
    to_peer("beyond-memory", "kvrocks", workloads.BEYOND_MEMORY, "Beyond memory")
    if section := results.get("latency"):
        add("Latency at half of the maximum load, p99 to p50",
            section.by_round(OURS, "half-load", "p99_to_p50").values())
        add("The same without a disk", section.by_round(OURS, "half-load-tmpfs", "p99_to_p50").values())
    return table(["MyDataStore", "Ratio", "Range of the rounds"], rows)


def commands(section: Section) -> str:
    return table(["Command", "CPU time, relative to `SET`", "Operations per second"], [
        [workload.title, times(statistics.median(found)), number(section.median(OURS, workload.name, "per_s"))]
        for workload in workloads.COMMANDS[1:] if (found := section.ratios((OURS, workload.name), (OURS, "set")))])


def threads(section: Section) -> str:
    rows = []
    for workload in workloads.THREADS:
        for count in (0, section.settings.get("io_threads")):
            name = f"{workload.name}/{count}"
            if names := [sample.thread for sample in section.samples if sample.workload == name]:
                rows.append([workload.title, str(count), f"`{statistics.mode(names)}`",
                             *(number(section.median(OURS, name, figure)) for figure in ("busiest_us", "node_us"))])
    return table(["Request", "I/O threads", "Busiest thread", "Its CPU time, µs", "All threads of the node, µs"], rows)


def latency(section: Section) -> str:
    figures = {"per_s": "Requests per second", "p50_ms": "p50, ms", "p99_ms": "p99, ms", "p99_to_p50": "p99 to p50",
               "late_p99_ms": "Sent late at p99, ms", "unsent": "Never sent", "stolen_percent": "Steal time, %"}
    return table(["System", *figures.values()], [
        [title + place, *(number(section.median(system, name, figure)).removesuffix(".0") for figure in figures)]
        for name, place in [("half-load", ""), ("half-load-tmpfs", ", without a disk")]
        for system, title in titles([section]).items() if section.by_round(system, name, "ops")])


def beyond_memory(section: Section) -> str:
    figures: dict[str, Callable[[str], float | None]] = {
        "Peak resident memory of a node, MiB": lambda system: section.median(system, "size", "peak_rss_mib"),
        "Disk space of a node at the end, MiB": lambda system: section.median(system, "size", "disk_mib"),
        "Read from disk per uniform `GET`, KiB": lambda system: section.median(system, "get-uniform", "read_kib"),
        "Keys loaded per second": lambda system: section.median(system, "load", "per_s"),
        "Flushes and compaction per loaded key, µs": lambda system: section.median(system, "load", "compaction_us"),
        "`SET`s measured": lambda system: sum(sum(section.by_round(system, it, "ops").values()) for it in BIG_WRITES),
        "Flushes and compaction per `SET`, µs": lambda system: section.pooled(system, BIG_WRITES, "compaction_us"),
    }
    systems = titles([section])
    rows = [[title, *(number(figure(system)) for system in systems)] for title, figure in figures.items()]
    return table(["", *systems.values()], rows if section.samples else [])


def promises(results: Results) -> str:
    products = {name: product for section in results.values() for name, product in section.products.items()}
    return table(["System", "An acknowledged write", "A read"], [
        [title, products[name].write_promise, products[name].read_promise]
        for name, title in titles(results.values()).items()], align="---")


def conditions(results: Results) -> str:
    def varying(values: Callable[[Section], Iterable[str]]) -> dict[str, list[str]]:
        """Each value, with the sections that have it."""
        found: dict[str, list[str]] = {}
        for name, section in results.items():
            for value in dict.fromkeys(values(section)):
                found.setdefault(value, []).append(f"`{name}`")
        return found

    def listed(values: Callable[[Section], Iterable[str]]) -> str:
        """Names the sections only if they differ, which can happen when results are merged."""
        found = varying(values)
        return "; ".join(value + f" for {', '.join(names)}" * (len(found) > 1) for value, names in found.items())

    def version_of(system: str) -> str:
        return listed(lambda section: [f"{product.title.split()[0]} {product.version}"
                                       for name, product in section.products.items() if name == system])

    versions = list(dict.fromkeys(version_of(system) for system in titles(results.values())))
    versions += varying(lambda section: (f"{name} {version}" for name, version in section.libraries.items()))
    sync_us = statistics.median(section.sync_us for section in results.values())
    items = [
        f"**Date:** {listed(lambda section: [section.date])}.",
        f"**Machine:** {listed(lambda section: [section.hardware])}.",
        f"**Disk:** an append with `fdatasync` takes {sync_us:.0f} µs.",
        f"**Versions:** {', '.join(versions)}.",
        f"**Rounds:** {listed(lambda section: [str(section.rounds)])}.",
        f"**Seconds per measurement:** {listed(lambda section: [f'{section.seconds:g}'])}.",
    ]
    return bullets([*items, *problems(results)])


def problems(results: Results) -> list[str]:
    items = []
    for name, section in results.items():
        items += [f"**Skipped:** {why}" for why in section.skipped]
        for system, failures in section.failures.items():
            for workload, why in failures.items():
                what = f"`{workload}` of `{name}`" if workload else f"`{name}`"
                reason = textwrap.shorten(why.replace("`", "'"), REASON_COLUMNS_MAX, placeholder=" ...")
                items.append(f"**Failed:** {what} on {section.products[system].title}, with `{reason}`.")
    return items


def published_blocks(results: Results) -> dict[str, str]:
    """The blocks of docs/benchmarks.md."""
    def leading(renderers: dict[str, Callable[[Section], str]]) -> str:
        texts = []
        for name, render in renderers.items():
            if section := results.get(name):
                figures = with_conditions(section, render(section)) if section.samples else ""
                texts += [figures, bullets(problems({name: section}))]
        return paragraphs(*texts) or NOT_MEASURED

    return {
        "three-nodes": leading({"three-nodes": three_nodes}),
        "promises": promises({name: section for name, section in results.items() if name == "three-nodes"}),
        "one-node": leading({"one-node": one_node, EMULATED: one_node_emulated}),
        COLD_KEYS: leading({COLD_KEYS: cold_keys}),
        BROAD_MIX: leading({BROAD_MIX: broad_mix}),
        LARGE_DATABASE: leading({LARGE_DATABASE: large_database}),
    }


def printed(results: Results) -> str:
    """The tables of all sections that were measured."""
    rest = {name: section for name, section in results.items() if name not in LEADING}
    details = {"commands": commands, "threads": threads, "latency": latency, "beyond-memory": beyond_memory}
    texts = list(published_blocks(results).values())
    if rest:
        texts += [main_table(rest), promises(rest), ratios(rest)]
        texts += [render(rest[name]) for name, render in details.items() if name in rest]
        texts.append(conditions(rest))
    return paragraphs(*(text for text in texts if text != NOT_MEASURED))


def picture(results: Results) -> str:
    systems, parts = titles(results[name] for name, _, _ in groups(results)), []
    for name, title, members in groups(results):
        rows = [(workload.title, {key: cost for key in systems if (cost := cpu_us(results, name, key, workload))})
                for workload in members]
        parts.append((title, [row for row in rows if row[1]]))
    return chart.svg(parts, systems)


def filled(path: Path, contents: dict[str, str]) -> str:
    """The text of a page, with each block between its markers."""
    page = path.read_text(encoding="utf-8")
    for name, content in contents.items():
        begin, end = f"<!-- begin {name}: written by benches/compare/compare.py -->", f"<!-- end {name} -->"
        found = re.search(f"{re.escape(begin)}(.*?){re.escape(end)}", page, re.DOTALL)
        if not found:
            raise Failed(f"{path} lacks the markers {begin} and {end}")
        page = f"{page[:found.start(1)]}\n\n{content}\n\n{page[found.end(1):]}"
    return page


def files(results: Results, root: Path) -> dict[Path, str]:
    """What each file that shows figures has to contain."""
    page, readme = root / "docs/benchmarks.md", root / "README.md"
    return {page: filled(page, published_blocks(results)),
            readme: filled(readme, {"headline": headline(results)})}
