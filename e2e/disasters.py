#!/usr/bin/env python3
"""Causes each disaster of docs/disasters.md on three real nodes, and recovers as that page says.

    python3 e2e/disasters.py BINARY [--only NAME]... [--keys 2000]

It prints what an administrator sees and types, and checks what is lost. `disk-full` needs `unshare`
and permission to create a user namespace. `certificate` and `clock` need `faketime`, which has no effect on a static
binary, such as that of the packages.
"""

from __future__ import annotations

import argparse
import contextlib
import functools
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import harness
from harness import Client, Command, Node, ReplyError, batches, seeded_nodes

FIRST_PORT = 17100
WAIT_S = 120.0
PIPELINE = 200
DISK_BYTES = 192 << 20
RESERVE_BYTES = 64 << 20
DAY_S = 86_400
#: The certificates of `certificate` expire this long after they are made.
CERTIFICATE_S = 25
#: Set in the process that has a mount namespace of its own.
OWN_MOUNTS = "DISASTERS_OWN_MOUNTS"

wait = functools.partial(harness.wait, pause_s=0.5, patience_s=WAIT_S)


class Drill:
    """An administrator's three nodes, with the same keys on the Cluster port and in database 0."""

    def __init__(self, binary: Path, home: Path, keys: int, stack: contextlib.ExitStack) -> None:
        self.binary, self.home, self.keys = binary, home, keys
        self.nodes = seeded_nodes(binary, home, FIRST_PORT, count=3, stack=stack)
        self.version = 0

    def create(self) -> None:
        for node in self.nodes:
            node.start()
        self.run("init", "--nodes", "3", "--wait-s", "60", is_shown=False)
        self.await_well()
        wait("the newest feature level", lambda: self.nodes[0].metrics()["feature_level"] >= 11)
        self.write()

    def run(self, *words: str, is_shown: bool = True) -> str:
        """Runs a command of the command line against the first node."""
        done = self.nodes[0].run(*words, timeout_s=WAIT_S)
        output = (done.stdout + done.stderr).strip()
        if is_shown:
            print(f"  $ mydatastore {' '.join(words)}\n    {output.splitlines()[-1]}", flush=True)
        check(done.returncode == 0, f"`{' '.join(words)}` failed: {output}")
        return done.stdout

    def health(self, via: int = 0) -> Any:
        return self.nodes[via].get("/v1/health")

    def await_finding(self, kind: str, via: int = 0) -> dict[str, Any]:
        """Waits for a finding of `mydatastore status`, and prints it."""
        found: list[dict[str, Any]] = []

        def is_there() -> bool:
            found.extend(it for it in self.health(via)["findings"] if it["kind"] == kind)
            return bool(found)

        wait(f"the finding `{kind}`", is_there)
        print(f"  status: {found[0]['title']} {found[0]['why']}", flush=True)
        return found[0]

    def await_well(self) -> None:
        wait("a healthy cluster", lambda: all(self.health(it)["level"] == "well" for it in range(3)))

    def value(self, number: int) -> str:
        return f"{self.version}-{number}".ljust(100, ".")

    def write(self, via: int = 0) -> None:
        """Gives every key a new value."""
        self.version += 1
        commands = [("SET", f"key-{it}", self.value(it)) for it in range(self.keys)]
        for port in (self.nodes[via].cluster_port, self.nodes[via].port):
            check(set(pipelined(port, commands)) == {"OK"}, "a write failed")

    def wrong_keys(self, via: int = 0, read_quorum: int | None = None) -> int:
        """The keys whose last value cannot be read."""
        first = [("MDS.CONSISTENCY", "R", str(read_quorum))] if read_quorum else []
        commands = [*first, *(("GET", f"key-{it}") for it in range(self.keys))]
        ports = (self.nodes[via].cluster_port, self.nodes[via].port)
        replies = [pipelined(port, commands)[len(first) :] for port in ports]
        return sum(value != self.value(it) for values in replies for it, value in enumerate(values))

    def check_keys(self, via: int = 0) -> None:
        wrong = self.wrong_keys(via)
        check(wrong == 0, f"{wrong} keys are lost or unreadable")


def check(condition: bool, failure: str) -> None:
    if not condition:
        sys.exit(f"FAILED: {failure}")


def pipelined(port: int, commands: Sequence[Command]) -> list[str | None]:
    """The replies to commands, as text. An error has a minus in front."""
    replies = []
    with contextlib.closing(Client(port, login=(), timeout_s=WAIT_S)) as client:
        client.call("MDS.CONSISTENCY", "TIMEOUT", "20000")
        for batch in batches(commands, size=PIPELINE):
            client.send(batch)
            replies += [client.reply() for _ in batch]
    return [None if it is None else f"-{it}" if isinstance(it, ReplyError) else str(it) for it in replies]


def ask(port: int, *words: str) -> str:
    """Prints a command and its reply."""
    reply = str(pipelined(port, [words])[0])
    print(f"  {' '.join(words)} -> {reply}", flush=True)
    return reply


def show_log(node: Node, words: str) -> None:
    wait(f"`{words}` in the log of {node.name}", lambda: words in node.log.read_text())
    line = next(it for it in node.log.read_text().splitlines() if words in it)
    print(f"  log of {node.name}: {line.split(maxsplit=1)[-1][:400]}", flush=True)


def flip_bit(path: Path, offset: int) -> None:
    data = bytearray(path.read_bytes())
    data[offset] ^= 16
    path.write_bytes(data)


def damage_table(drill: Drill, node: Node) -> None:
    """Flips a bit in the largest table of the engine, and reads all keys of this replica."""
    node.shut_down()
    table = max(node.directory.glob("engine/keyspaces/*/tables/*"), key=lambda it: it.stat().st_size)
    flip_bit(table, table.stat().st_size // 2)
    node.start()
    wait(f"{node.name} is ready", node.is_ready)
    wait("a read of the damaged block", lambda: drill.wrong_keys(read_quorum=3) > 0)


def await_repair(drill: Drill, node: Node) -> None:
    began = time.monotonic()
    drill.await_finding("repairing")
    drill.write()
    show_log(node, "the store is repaired")
    print(f"  repaired after {time.monotonic() - began:.0f} s", flush=True)
    check(not list(node.directory.glob("damaged-*")), "the damaged files are still there")
    drill.await_well()
    check(drill.wrong_keys(read_quorum=3) == 0, "the repaired replica does not answer")


def disk_full(drill: Drill) -> None:
    for node in drill.nodes:
        node.directory.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "none", node.directory], check=True)
        node.options = ["--disk-reserve-bytes", str(RESERVE_BYTES)]
    try:
        drill.create()
        port, fillers = drill.nodes[0].port, [it.directory / "filler" for it in drill.nodes]
        for filler in fillers:
            filler.write_bytes(bytes(shutil.disk_usage(filler.parent).free - RESERVE_BYTES * 3 // 4))
        drill.await_finding("disk_low")
        wait("OOM", lambda: str(pipelined(port, [("SET", "new", "value")])[0]).startswith("-OOM"))
        ask(port, "SET", "new", "value")
        check(ask(port, "DEL", "new") in ("0", "1"), "deletes fail")
        drill.check_keys()
        for filler in fillers:
            filler.unlink()
        drill.await_well()
        drill.write()
    finally:
        for node in drill.nodes:
            node.end()
            subprocess.run(["umount", "--lazy", node.directory], check=False)


def disk_damaged(drill: Drill) -> None:
    drill.create()
    first, second = drill.nodes[2], drill.nodes[1]
    print("  a block of the engine:")
    damage_table(drill, first)
    show_log(first, "asking the cluster for a repair")
    await_repair(drill, first)
    show_log(first, "copied all partitions except")

    print("  the WAL:")
    second.stop()
    flip_bit(max(second.directory.glob("log/*.log")), 5_000)
    second.start()
    show_log(second, "asking the cluster for a repair")
    await_repair(drill, second)
    # Only the two repaired replicas are left to answer.
    drill.nodes[0].shut_down()
    wait("a quorum of the repaired nodes", lambda: drill.wrong_keys(via=1) == 0)
    drill.write(via=1)
    drill.nodes[0].start()
    drill.await_well()

    print("  a second block within a day:")
    damage_table(drill, first)
    drill.await_finding("repair_refused")
    drill.check_keys()


def lose_disk(node: Node) -> None:
    node.stop()
    shutil.rmtree(node.directory)


def node_lost(drill: Drill) -> None:
    drill.create()
    lose_disk(drill.nodes[2])
    drill.await_finding("nodes_down")
    drill.write()
    drill.nodes[2].start()
    commands = [it["command"] for it in drill.await_finding("disk_lost")["todo"] if it.get("command")]
    # The command is refused while gossip still takes the old node for alive.
    wait("gossip to give up the old node", lambda: drill.nodes[0].metrics()["peers_alive"] <= 2)
    drill.run(*commands[0].split()[1:])
    drill.await_well()
    check(drill.wrong_keys(read_quorum=3) == 0, "the new replica does not answer")


def majority_lost(drill: Drill) -> None:
    drill.create()
    # With R = 3, read repair brings every key to the survivor.
    wait("all replicas have all keys", lambda: drill.wrong_keys(read_quorum=3) == 0)
    for node in drill.nodes[1:]:
        lose_disk(node)
    drill.await_finding("no_quorum")
    ask(drill.nodes[0].port, "SET", "new", "value")
    wait("a plan", lambda: drill.nodes[0].run("reform", "--json").returncode == 0)
    drill.run("reform", "--yes")
    drill.await_finding("too_few_nodes")
    drill.check_keys()
    for node in drill.nodes[1:]:
        node.start()
    wait("two waiting nodes", lambda: [it["state"] for it in drill.health()["nodes"]] == ["serving"] * 3)
    drill.run("join", *(node.name for node in drill.nodes[1:]), "--wait")
    drill.await_well()
    check(drill.wrong_keys(read_quorum=3) == 0, "the new replicas do not answer")


def flushall(drill: Drill) -> None:
    drill.create()
    port, backups = drill.nodes[0].port, str(drill.home / "backups")
    drill.run("backup", "create", backups)
    ask(port, "SET", "after-the-backup", "value")
    ask(port, "FLUSHALL")
    show_log(drill.nodes[0], "FLUSHALL")
    check(ask(port, "DBSIZE") == "0", "keys are left")
    ask(port, "SET", "after-the-flush", "value")
    drill.run("backup", "list", backups)
    drill.run("backup", "restore", backups, "--db", "0", "--keep-existing")
    drill.check_keys()
    check(ask(port, "EXISTS", "after-the-backup") == "0", "a key is not from the backup")
    check(ask(port, "EXISTS", "after-the-flush") == "1", "a newer key is gone")


def certificate(drill: Drill) -> None:
    certs = drill.home / "certs"
    make = ["faketime", "-f", f"-{DAY_S - CERTIFICATE_S}", str(drill.binary), "cert"]
    subprocess.run([*make, "authority", "--dir", certs], check=True, capture_output=True)
    for node in drill.nodes:
        subprocess.run([*make, "node", node.name, "--days", "1", "--dir", certs], check=True, capture_output=True)
        node.options = ["--tls-nodes", "required", "--tls-clients", "optional", *node.certificate_options(certs)]
    drill.create()
    show_log(drill.nodes[0], "expire")
    status = ["status", "--ca", str(certs / "ca.crt")]
    wait("the expiry", lambda: drill.nodes[0].run(*status).returncode != 0)
    print(f"  a new TLS client: {drill.nodes[0].run(*status).stderr.strip()}")
    drill.write()
    drill.nodes[2].shut_down()
    drill.nodes[2].start()
    show_log(drill.nodes[2], " expired")
    drill.await_finding("nodes_down")
    check(not drill.nodes[2].is_ready(), "a node has joined with an expired certificate")
    for node in drill.nodes:
        for suffix in ("crt", "key"):
            (certs / f"{node.name}.{suffix}").unlink()
        drill.run("cert", "node", node.name, "--dir", str(certs))
    drill.await_well()
    drill.check_keys(via=2)


def clock(drill: Drill) -> None:
    offset, node = drill.home / "offset", drill.nodes[2]
    offset.write_text("+0")
    library = subprocess.check_output(["faketime", "-m", "-f", "+0", "printenv", "LD_PRELOAD"], text=True)
    node.environment |= {"LD_PRELOAD": library.strip(), "FAKETIME_TIMESTAMP_FILE": str(offset)}
    node.environment |= {"FAKETIME_CACHE_DURATION": "1", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
    drill.create()
    ask(node.cluster_port, "SET", "session", "value", "EX", "600")
    offset.write_text("+1h")
    drill.await_finding("not_serving")
    check(ask(node.cluster_port, "SET", "new", "value").startswith("-LOADING"), "it writes with a wrong clock")
    check(ask(node.cluster_port, "GET", "session") == "value", "a key has expired early")
    drill.write()
    offset.write_text("+0")
    drill.await_well()
    drill.write(via=2)
    drill.check_keys()


DISASTERS: dict[str, Callable[[Drill], None]] = {
    "disk-full": disk_full,
    "disk-damaged": disk_damaged,
    "node-lost": node_lost,
    "majority-lost": majority_lost,
    "flushall": flushall,
    "certificate": certificate,
    "clock": clock,
}


def rehearse(name: str, binary: Path, keys: int) -> None:
    if name == "disk-full" and OWN_MOUNTS not in os.environ:
        again = [sys.executable, __file__, str(binary), "--only", name, "--keys", str(keys)]
        command = ["unshare", "--map-root-user", "--mount", *again]
        check(subprocess.run(command, env={**os.environ, OWN_MOUNTS: "1"}, check=False).returncode == 0, name)
        return
    print(f"{name}:", flush=True)
    home = Path(tempfile.mkdtemp(prefix="mydatastore-disaster-"))
    try:
        with contextlib.ExitStack() as stack:
            DISASTERS[name](Drill(binary, home, keys, stack))
    except BaseException:
        print(f"the logs are in {home}", flush=True)
        raise
    shutil.rmtree(home)
    print("  ok", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path, help=f"mydatastore; its nodes use ports from {FIRST_PORT} on")
    parser.add_argument("--only", action="append", choices=DISASTERS, help="run only this disaster")
    parser.add_argument("--keys", type=int, default=2_000, help="keys on each of the two Redis ports")
    arguments = parser.parse_args()
    for name in arguments.only or DISASTERS:
        rehearse(name, arguments.binary.resolve(), arguments.keys)


if __name__ == "__main__":
    main()
