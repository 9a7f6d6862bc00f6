#!/usr/bin/env python3
"""Measures search: CPU time beside a Redis with its modules or among more documents, or a takeover.

e2e/search_costs.py BINARY --redis-port PORT    # that Redis runs on this machine, and is flushed
e2e/search_costs.py BINARY --growth 4000
e2e/search_costs.py BINARY --takeover 1000000
"""

import argparse
import contextlib
import json
import random
import struct
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from harness import Client, Command, Node, start_cluster, wait

FIELDS = {"thread": "TAG", "id": "TAG", "kind": "TAG", "space": "TAG", "time": "NUMERIC", "step": "NUMERIC"}
JSON_INDEX = "j ON JSON PREFIX 1 j: SCHEMA " + " ".join(f"$.{name} AS {name} {kind}" for name, kind in FIELDS.items())
DIMENSIONS = 384


def fields(number: int) -> dict[str, str | int]:
    """Ten documents share a thread, and all share a space."""
    scattered = f"{number * 0x9E3779B97F4A7C15 % 2**64:x}"
    values: list[str | int] = [f"t{number // 10}", scattered, f"k{number % 5}", "all", number, number % 10]
    return dict(zip(FIELDS, values, strict=True))


def write_json(number: int) -> Command:
    return ["JSON.SET", f"j:{number}", "$", json.dumps(fields(number) | {"body": "x" * 900})]


def write_hash(number: int) -> Command:
    return ["HSET", f"h:{number}", "body", "x" * 900, *(part for pair in fields(number).items() for part in pair)]


def vector(number: int) -> str:
    components = struct.unpack(f"{DIMENSIONS}h", random.Random(number).randbytes(2 * DIMENSIONS))
    return struct.pack(f"{DIMENSIONS}f", *components).decode(errors="surrogateescape")


def by_tags(index: str, documents: int) -> Callable[[int], Command]:
    return lambda number: ["FT.SEARCH", index, f"@thread:{{t{number * 7919 % (documents // 10)}}} @space:{{all}}"]


def cpu_s(client: Client) -> float:
    lines = client.pipeline([["INFO", "cpu"]])[0].split()
    return sum(float(line.partition(":")[2]) for line in lines if line.startswith(("used_cpu_sys:", "used_cpu_user:")))


def wait_until_idle(client: Client) -> None:
    while True:
        busy_s = cpu_s(client)
        time.sleep(0.5)
        if cpu_s(client) - busy_s < 0.025:
            return


def grow(servers: dict[int, Client]) -> None:
    """The servers take turns, so that both meet the same noise."""
    queries = 20_000
    for documents, client in servers.items():
        client.pipeline([["FT.CREATE", *JSON_INDEX.split()]])
        for start in range(0, documents, 10):
            client.pipeline([write_json(number) for number in range(start, start + 10)])
        wait_until_idle(client)
    before = {documents: cpu_s(client) for documents, client in servers.items()}
    for number in range(queries):
        for documents, client in servers.items():
            client.pipeline([by_tags("j", documents)(number)])
    few, many = ((cpu_s(client) - before[documents]) * 1e6 / queries for documents, client in servers.items())
    print(f"a query takes {few:.0f} µs of CPU, and {many:.0f} µs among ten times the documents: {many / few:.2f}")


def compare(clients: list[Client]) -> None:
    def row(name: str, command: Callable[[int], Command], numbers: range, in_flight: int) -> None:
        before = [cpu_s(client) for client in clients]
        for start in range(0, len(numbers), in_flight):
            commands = [command(number) for number in numbers[start : start + in_flight]]
            for client in clients:
                client.pipeline(commands)
        # Flushes and compactions count for the row that has caused them.
        wait_until_idle(clients[0])
        ours, theirs = (
            (cpu_s(client) - began) * 1e6 / len(numbers) for client, began in zip(clients, before, strict=True)
        )
        print(f"| {name} | {ours:,.0f} | {theirs:,.0f} | {ours / theirs:.1f} |", flush=True)

    definitions = [
        JSON_INDEX,
        "h PREFIX 1 h: SCHEMA " + " ".join(f"{name} {kind}" for name, kind in FIELDS.items()),
        f"v PREFIX 1 v: SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC COSINE",
    ]
    clients[1].pipeline([["FLUSHDB"], ["CONFIG", "SET", "appendonly", "yes", "appendfsync", "always"]])
    for client in clients:
        client.pipeline([["FT.CREATE", *definition.split()] for definition in definitions])
    print("| CPU time in µs | MyDataStore | Redis | Ratio |\n|---|---:|---:|---:|")
    row("`JSON.SET`, the first 4,000", write_json, range(4_000), 20)
    row("Ten documents by two tags, among 4,000", by_tags("j", 4_000), range(5_000), 1)
    row("`JSON.SET`, up to 40,000", write_json, range(4_000, 40_000), 20)
    row("Ten documents by two tags, among 40,000", by_tags("j", 40_000), range(5_000), 1)
    row("`JSON.SET`, one at a time", write_json, range(40_000, 44_000), 1)
    row("`HSET`, up to 40,000", write_hash, range(40_000), 20)
    row("Ten hashes by two tags", by_tags("h", 40_000), range(5_000), 1)
    row("`HSET` of a vector", lambda number: ["HSET", f"v:{number}", "v", vector(number)], range(100_000), 20)
    nearest: Command = ["FT.SEARCH", "v", "*=>[KNN 10 @v $v]", "NOCONTENT", "DIALECT", 2, "PARAMS", 2, "v"]
    row("The nearest 10 of 100,000 vectors", lambda number: [*nearest, vector(10**6 + number)], range(200), 1)


def take_over(nodes: list[Node], documents: int) -> None:
    # The sequencer moves to the node that gets the commands.
    writer = Client(nodes[0].port)
    writer.pipeline([["FT.CREATE", "i", "SCHEMA", "thread", "TAG"]])
    for start in range(0, documents, 1_000):
        numbers = range(start, min(start + 1_000, documents))
        writer.pipeline([["HSET", number, "thread", number // 10] for number in numbers])
    reader = Client(nodes[1].port)
    queries: list[Command] = [["FT.SEARCH", "i", query] for query in ("*", f"@thread:{{{documents // 10 - 1}}}")]
    began = time.monotonic()
    nodes[0].stop()

    def is_answered() -> bool:
        counts = [reply[0] for reply in reader.pipeline(queries)]
        if counts != [documents, 10]:
            raise SystemExit(f"FAILED: the queries have {counts} matches")
        return True

    wait("an answer", is_answered, pause_s=0.01)
    print(f"the first answer among {documents:,} documents came {time.monotonic() - began:.2f} s after the kill")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    mode = parser.add_mutually_exclusive_group(required=True)
    mode.add_argument("--redis-port", type=int)
    mode.add_argument("--takeover", type=int, metavar="DOCUMENTS")
    mode.add_argument("--growth", type=int, metavar="DOCUMENTS")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as home, contextlib.ExitStack() as stack:
        nodes = start_cluster(options.binary, Path(home), 16479, 3 if options.takeover else 1, [], stack)
        if options.takeover:
            take_over(nodes, options.takeover)
        elif options.growth:
            larger = start_cluster(options.binary, Path(tempfile.mkdtemp(dir=home)), 16529, 1, [], stack)
            grow({options.growth: Client(nodes[0].port), 10 * options.growth: Client(larger[0].port)})
        else:
            compare([Client(nodes[0].port), Client(options.redis_port, login=())])


if __name__ == "__main__":
    main()
