#!/usr/bin/env python3
"""Measures MyDataStore beside Valkey, Kvrocks and etcd, and writes the figures of docs/benchmarks.md and the README.

    cargo build --release
    benches/compare/compare.py --json run.json --write         # everything; about two hours
    benches/compare/compare.py --json run.json --resume        # continue after an interruption
    benches/compare/compare.py --json run.json --only latency  # repeat one section, and keep the others
    benches/compare/compare.py --json run.json --render        # measure nothing; print the tables
    benches/compare/compare.py --only one-node,one-node-emulated,three-nodes,cold-keys --write    # the manual
    benches/compare/compare.py --only broad-mix,large-database --write                           # the rest of it
    benches/compare/compare.py --only plain --systems mydatastore,valkey --rounds 1

Sections:

    one-node           `mydatastore start` and one Valkey that syncs each write, mostly under redis-benchmark
    one-node-emulated  the same on an emulated slow disk; needs root, FUSE, loop devices and libfuse3-dev
    three-nodes        the main rows of plain and applications, measured for longer, and JuiceFS
    cold-keys          one node and Kvrocks on the emulated disk, with keys that are not in memory
    broad-mix          the CPU time of all families of commands beside Valkey, on one node and on three
    large-database     one node and Valkey with two million keys that fit in memory
    plain              SET and GET on the Cluster port
    applications       what software for Redis sends, on the single-Redis port; BullMQ (in NODE_PATH) and Sidekiq 6
    commands           commands that need Paxos on the Cluster port, relative to SET
    threads            the busiest thread of a node, with and without I/O threads
    latency            an open loop at half of the maximum load
    beyond-memory      many keys under a memory limit, beside Kvrocks

The manual shows the first six sections. docs/benchmarks.md and README.md beside this script describe the method.
Progress goes to stderr, and the tables to stdout. A peer that is not installed is skipped. The exit code is 1 if a
measurement of MyDataStore failed. Needs Linux and Python 3.15.
"""

import argparse
import datetime
import math
import os
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterable
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from compare import report, results, systems, workloads
from compare.results import COUNTED, LEADING, Results, Section
from compare.run import Run, say
from compare.sections import SECTIONS
from compare.systems.system import Setup
from measure import generator, machine
from measure.generator import Failed

ROOT = Path(__file__).resolve().parents[2]
#: The results that the documentation shows.
PUBLISHED = ROOT / "benches/compare/results.json"
#: For each server and tool, the programs that are looked for on the PATH.
PEERS = {"valkey": ("valkey-server", "redis-server"), "kvrocks": ("kvrocks",), "etcd": ("etcd",),
         "redis-benchmark": ("redis-benchmark", "valkey-benchmark"), "juicefs": ("juicefs",)}
ROUNDS, SECONDS, BIG_KEYS, MEMORY_MIB = 3, 1.5, 10_000_000, 512
TRIAL_BELOW_S = 1
#: The length of a measurement in the leading sections. Anything shorter is a trial.
LEADING_SECONDS = 3
#: Clear of the ports of a node with its defaults, and below those that Linux gives to outgoing connections.
PORT_OFFSET = 20_000


def some_of(names: Iterable[str]) -> Callable[[str], list[str]]:
    def parse(text: str) -> list[str]:
        for name in text.lower().split(","):
            if name not in names:
                raise argparse.ArgumentTypeError(f"{name!r} is not one of {', '.join(names)}")
        return text.lower().split(",")

    return parse


def within(kind: type[int] | type[float], least: float, most: float = math.inf) -> Callable[[str], float]:
    def number(text: str) -> float:
        if not least <= kind(text) < most:
            raise argparse.ArgumentTypeError(f"must be at least {least:,}" + f" and below {most:,}" * (most < math.inf))
        return kind(text)

    return number


def program(text: str) -> str:
    if (found := shutil.which(text)) is None:
        raise argparse.ArgumentTypeError(f"{text} is not an executable file")
    return os.path.abspath(found)


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add, names = parser.add_argument, [kind.name for kind in systems.ALL]
    usual = [kind.name for kind in systems.ALL if kind not in systems.OPTIONAL]
    add("--only", type=some_of(SECTIONS), default=list(SECTIONS), metavar="SECTIONS", help="separated by commas")
    add("--systems", type=some_of(names), default=usual,
        help=f"default: {','.join(usual)}; also: {','.join(kind.name for kind in systems.OPTIONAL)}")
    add("--rounds", type=within(int, 1), default=ROUNDS, help="default: %(default)s")
    add("--seconds", type=within(float, 0.1),
        help=f"the length of a measurement in the timed sections of the manual (default: {LEADING_SECONDS}), and in "
             f"plain (default: {SECONDS}), with which the others scale")
    add("--scale", type=within(float, 0.001), default=1,
        help=f"multiplies the operations of {' and '.join(COUNTED)}, and the data of the latter (default: 1)")
    add("--keys", type=within(int, 1), default=BIG_KEYS, help="for beyond-memory (default: %(default)s)")
    add("--memory-mib", type=within(int, 256), default=MEMORY_MIB,
        help="the memory of a node in beyond-memory (default: %(default)s)")
    add("--json", type=Path, metavar="FILE", help="save each finished section in FILE, and keep its other sections")
    add("--write", action="store_true",
        help=f"replace {', '.join(LEADING)} in {PUBLISHED.name}, and update the README and docs/benchmarks.md")
    add("--chart", type=Path, metavar="FILE", help="draw the CPU times of plain, applications and beyond-memory as SVG")
    mode = parser.add_mutually_exclusive_group().add_argument
    mode("--resume", action="store_true", help="skip the sections that are in the --json file")
    mode("--render", action="store_true", help=f"measure nothing; use the --json file, or else {PUBLISHED.name}")
    mode("--check", action="store_true", help=f"measure nothing; fail if the pages differ from {PUBLISHED.name}")
    add("--mydatastore", type=program, metavar="PROGRAM", help="default: target/release/mydatastore")
    add("--valkey", "--redis", type=program, metavar="PROGRAM", help="a valkey-server or a redis-server")
    add("--redis-benchmark", type=program, metavar="PROGRAM")
    add("--juicefs", type=program, metavar="PROGRAM")
    add("--kvrocks", type=program, metavar="PROGRAM")
    add("--etcd", type=program, metavar="PROGRAM", help="with etcdctl beside it; by default, peers come from the PATH")
    add("--dir", help="where the servers keep their data (default: the directory for temporary files)")
    add("--port-offset", type=within(int, 0, 50_000), default=PORT_OFFSET,
        help="added to all ports (default: %(default)s)")
    args = parser.parse_args()
    if args.resume and not args.json:
        parser.error("--resume needs --json FILE")
    if args.check and (args.write or args.json or args.chart):
        parser.error("--check takes none of --write, --json and --chart")
    for directory in (args.dir, args.json and args.json.parent, args.chart and args.chart.parent):
        if directory and not os.path.isdir(directory):
            parser.error(f"{directory} is not a directory")
    return args


def setup_of(args: argparse.Namespace) -> Setup:
    programs = {"mydatastore": args.mydatastore or generator.BINARY}
    if not os.access(programs["mydatastore"], os.X_OK):
        raise Failed(f"{programs['mydatastore']} is missing: run cargo build --release, or pass --mydatastore")
    for peer, candidates in PEERS.items():
        if found := getattr(args, peer.replace("-", "_")) or next(filter(None, map(shutil.which, candidates)), None):
            programs[peer] = found
    return Setup(programs, args.port_offset, args.dir)


def measure(name: str, args: argparse.Namespace, setup: Setup) -> Section:
    work, length = SECTIONS[name]
    fits_in_memory = args.keys * (workloads.KEY_BYTES + workloads.VALUE_BYTES) < args.memory_mib * 2**20
    if name in COUNTED:
        seconds = 0.0
        is_trial = args.rounds < ROUNDS or args.scale < 1
    elif name in LEADING:
        seconds = args.seconds or LEADING_SECONDS
        is_trial = args.rounds < ROUNDS or seconds < LEADING_SECONDS
    else:
        seconds = args.seconds or SECONDS
        is_trial = args.rounds < ROUNDS or seconds < TRIAL_BELOW_S or (name == "beyond-memory" and fits_in_memory)
    section = Section(date=datetime.datetime.now(datetime.UTC).date().isoformat(), hardware=machine.hardware(),
                      sync_us=round(machine.sync_us(args.dir or tempfile.gettempdir())[0]), rounds=args.rounds,
                      seconds=round(seconds * length, 3), is_trial=is_trial)
    began = time.monotonic()
    work(Run(name, section, setup, args.systems, big_keys=args.keys, memory_mib=args.memory_mib, scale=args.scale))
    section.took_s = round(time.monotonic() - began)
    say(f"{name}: finished in {section.took_s} s")
    return section


def measure_all(args: argparse.Namespace) -> Results:
    found = results.load(args.json) if args.json and args.json.exists() else {}
    done = [name for name, section in found.items() if section.was_run()]
    if wanted := [name for name in SECTIONS if name in args.only and not (args.resume and name in done)]:
        setup = setup_of(args)
        say(f"measuring {', '.join(wanted)} on {machine.describe()}")
        for name in wanted:
            found[name] = measure(name, args, setup)
            found = {name: found[name] for name in SECTIONS if name in found}
            if args.json:
                results.save(found, args.json)
    return found


def main() -> None:
    args = arguments()
    # An exception unwinds the `with` blocks that end the servers.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit("stopped"))
    found = results.load(args.json or PUBLISHED) if args.render or args.check else measure_all(args)
    if not found:
        raise Failed("the file holds no section")
    if args.check:
        for path, text in report.files(found, ROOT).items():
            if path.read_text(encoding="utf-8") != text:
                raise Failed(f"{path} differs from {PUBLISHED.name}: run benches/compare/compare.py --render --write")
        return
    print(report.printed(found))
    if args.chart:
        args.chart.write_text(report.picture(found), encoding="utf-8")
    if args.write:
        merged = results.load(PUBLISHED) | {name: section for name, section in found.items() if section.was_run()}
        published = {name: merged[name] for name in LEADING if name in merged}
        results.save(published, PUBLISHED)
        for path, text in report.files(published, ROOT).items():
            path.write_text(text, encoding="utf-8")
            say(f"wrote {path}")
    if not args.render and any(report.OURS in found[name].failures for name in args.only):
        raise Failed("a measurement of MyDataStore failed")


if __name__ == "__main__":
    try:
        main()
    except (Failed, OSError) as failure:
        sys.exit(f"error: {failure}")
    except KeyboardInterrupt:
        sys.exit(130)
