#!/usr/bin/env python3
"""Upgrades a cluster of three real nodes one by one under load, and shows that nothing fails or is lost.

    python3 e2e/upgrade.py OLD NEW [--seconds 8] [--queues]

OLD and NEW are binaries `mydatastore` of two versions. Clients write and read through all nodes by the Redis
protocol meanwhile, each with keys of its own, and go to another node when theirs closes the connection, as
client libraries do. The end: every key has its last value, all nodes have agreed on the newer version's
features, and what the older one could not do is done. With --queues, further clients push and pop jobs on the
single-Redis port, and no job may be lost or repeated. Needs nothing but Python.
"""

from __future__ import annotations

import argparse
import contextlib
import tempfile
import time
from pathlib import Path

from harness import SETTLE_S, Node, await_settled, feature_levels, init_cluster, newest_level, seeded_nodes, wait
from writers import KeyWriter, QueueWriter, Writer, found_wrong, repeating, report

FIRST_PORT = 17100
KEY_WRITERS = 12
QUEUE_WRITERS = 6


def upgrade(nodes: list[Node], new: Path, load_s: float, *, has_queues: bool) -> None:
    newest = newest_level(new, FIRST_PORT)
    init_cluster(nodes)
    writers: list[Writer] = [KeyWriter(number, nodes) for number in range(KEY_WRITERS)]
    if has_queues:
        wait("scripts are available", lambda: min(feature_levels(nodes)) > 0, patience_s=SETTLE_S)
        writers += [QueueWriter(number, nodes) for number in range(QUEUE_WRITERS)]

    def has_sequencer() -> bool:
        return any(node.metrics().get("sequencer_databases") for node in nodes)

    with repeating(*(writer.take_turn for writer in writers)):
        time.sleep(load_s)
        for node in nodes:
            node.shut_down()
            node.binary = new
            node.start()
            await_settled(f"{node.name} is back and has all writes", nodes)
            print(f"{node.name} is upgraded", flush=True)
            time.sleep(load_s)
        wait("the features are agreed on", lambda: feature_levels(nodes) == {newest}, patience_s=SETTLE_S)
        if has_queues:
            wait("the queues have a sequencer", has_sequencer, patience_s=SETTLE_S)
        time.sleep(load_s)
    report(writers, found_wrong(nodes, writers))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("old", type=Path, help="the binary that the nodes run first")
    parser.add_argument("new", type=Path, help="the one that they are upgraded to")
    parser.add_argument("--seconds", type=float, default=8, help="load before, between and after (default: 8)")
    parser.add_argument("--queues", action="store_true", help="also run queues; OLD needs the single-Redis port")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="upgrade-") as home, contextlib.ExitStack() as stack:
        nodes = seeded_nodes(options.old, Path(home), FIRST_PORT, count=3, stack=stack, has_databases=options.queues)
        upgrade(nodes, options.new, options.seconds, has_queues=options.queues)


if __name__ == "__main__":
    main()
