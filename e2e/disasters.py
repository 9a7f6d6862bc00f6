#!/usr/bin/env python3
"""Causes each disaster of docs/disasters.md on three real nodes, and recovers as that page says.

    python3 e2e/disasters.py BINARY [--only NAME]... [--keys 2000]

It prints what an administrator sees and types, and checks what is lost. `disk-full` needs `unshare`
and permission to create a user namespace. `certificate` and `clock` need `faketime`, which has no effect on a static
binary, such as that of the packages.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

from upgrade import FIRST_PORT, FIRST_SINGLE_PORT, AnsweredError, Connection, Node

if TYPE_CHECKING:
    from collections.abc import Callable

WAIT_S = 120.0
PIPELINE = 200
DISK_BYTES = 192 << 20
RESERVE_BYTES = 64 << 20
DAY_S = 86_400
#: The certificates of `certificate` expire this long after they are made.
CERTIFICATE_S = 25
#: Set in the process that has a mount namespace of its own.
OWN_MOUNTS = "DISASTERS_OWN_MOUNTS"


class Member(Node):
    """A node with both Redis ports, and with flags that a disaster chooses."""

    def __init__(self, number: int, home: Path) -> None:
        super().__init__(number, home)
        self.name = f"node-{number}"
        self.single_port = FIRST_SINGLE_PORT + number
        self.flags: list[str] = []

    def arguments(self) -> list[str]:
        return ["--single-listen", f"127.0.0.1:{self.single_port}", *self.flags]

    def kill(self) -> None:
        if self.process is not None and self.process.poll() is None:
            self.process.send_signal(signal.SIGKILL)
            self.process.wait()

    def log(self) -> str:
        return Path(f"{self.home}.log").read_text()


class Cluster:
    """Three nodes with the same keys on the Cluster port and in database 0."""

    def __init__(self, binary: Path, home: Path, keys: int) -> None:
        self.binary, self.home, self.keys = binary, home, keys
        self.nodes = [Member(number, home) for number in range(3)]
        self.version = 0

    def create(self) -> None:
        for node in self.nodes:
            if node.process is None:
                node.start(self.binary)
        self.run("init", "--nodes", "3", "--wait-s", "60", is_shown=False)
        self.await_well()
        wait("the newest feature level", lambda: self.nodes[0].metric("mydatastore_feature_level") >= 11)
        self.write()

    def run(self, *words: str, is_shown: bool = True, via: int = 0) -> str:
        """Runs a command of the command line against a node."""
        environment = {**os.environ, "MYDATASTORE_NODE": f"127.0.0.1:{self.nodes[via].http_port}"}
        command = [str(self.binary), *words]
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=WAIT_S, check=False)
        output = (done.stdout + done.stderr).strip()
        if is_shown:
            print(f"  $ mydatastore {' '.join(words)}\n    {output.splitlines()[-1]}", flush=True)
        check(done.returncode == 0, f"`{' '.join(words)}` failed: {output}")
        return done.stdout

    def health(self, via: int = 0) -> dict[str, Any]:
        health: dict[str, Any] = json.loads(self.nodes[via].fetch("/v1/health"))
        return health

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
        for port in (self.nodes[via].resp_port, self.nodes[via].single_port):
            check(set(pipelined(port, commands)) == {"OK"}, "a write failed")

    def wrong_keys(self, via: int = 0, read_quorum: int | None = None) -> int:
        """The keys whose last value cannot be read."""
        first = [("MDS.CONSISTENCY", "R", str(read_quorum))] if read_quorum else []
        commands = [*first, *(("GET", f"key-{it}") for it in range(self.keys))]
        ports = (self.nodes[via].resp_port, self.nodes[via].single_port)
        replies = [pipelined(port, commands)[len(first) :] for port in ports]
        return sum(value != self.value(it) for values in replies for it, value in enumerate(values))

    def check_keys(self, via: int = 0) -> None:
        wrong = self.wrong_keys(via)
        check(wrong == 0, f"{wrong} keys are lost or unreadable")


def check(condition: bool, failure: str) -> None:
    if not condition:
        sys.exit(f"FAILED: {failure}")


def wait(what: str, is_there: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WAIT_S
    while time.monotonic() < deadline:
        try:
            if is_there():
                return
        except (OSError, AnsweredError):
            pass
        time.sleep(0.5)
    sys.exit(f"FAILED: waited {WAIT_S:.0f} s for {what}")


def pipelined(port: int, commands: list[Any]) -> list[str | None]:
    """The replies to commands. An error is returned as its text after a minus."""
    connection = Connection(port)
    connection.socket.settimeout(WAIT_S)
    connection.call("MDS.CONSISTENCY", "TIMEOUT", "20000")
    replies: list[str | None] = []
    for start in range(0, len(commands), PIPELINE):
        part = commands[start : start + PIPELINE]
        text = "".join(f"*{len(it)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in it) for it in part)
        connection.socket.sendall(text.encode())
        for _ in part:
            line = connection.input.readline().decode().rstrip()
            if line.startswith("$"):
                replies.append(None if line == "$-1" else connection.input.readline().decode().rstrip())
            else:
                replies.append(line.lstrip("+:"))
    connection.close()
    return replies


def ask(port: int, *words: str) -> str:
    """Prints a command and its reply."""
    reply = str(pipelined(port, [words])[0])
    print(f"  {' '.join(words)} -> {reply}", flush=True)
    return reply


def show_log(node: Member, words: str) -> None:
    wait(f"`{words}` in the log of {node.name}", lambda: words in node.log())
    line = next(it for it in node.log().splitlines() if words in it)
    print(f"  log of {node.name}: {line.split(maxsplit=1)[-1][:400]}", flush=True)


def flip_bit(path: Path, offset: int) -> None:
    data = bytearray(path.read_bytes())
    data[offset] ^= 16
    path.write_bytes(data)


def damage_table(cluster: Cluster, node: Member) -> None:
    """Flips a bit in the largest table of the engine, and reads all keys of this replica."""
    node.stop()
    table = max(node.home.glob("engine/keyspaces/*/tables/*"), key=lambda it: it.stat().st_size)
    flip_bit(table, table.stat().st_size // 2)
    node.start(cluster.binary)
    wait(f"{node.name} is ready", node.is_ready)
    wait("a read of the damaged block", lambda: cluster.wrong_keys(read_quorum=3) > 0)


def await_repair(cluster: Cluster, node: Member) -> None:
    began = time.monotonic()
    cluster.await_finding("repairing")
    cluster.write()
    show_log(node, "the store is repaired")
    print(f"  repaired after {time.monotonic() - began:.0f} s", flush=True)
    check(not list(node.home.glob("damaged-*")), "the damaged files are still there")
    cluster.await_well()
    check(cluster.wrong_keys(read_quorum=3) == 0, "the repaired replica does not answer")


def disk_full(cluster: Cluster) -> None:
    for node in cluster.nodes:
        node.home.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "none", node.home], check=True)
        node.flags = ["--disk-reserve-bytes", str(RESERVE_BYTES)]
    try:
        cluster.create()
        port, fillers = cluster.nodes[0].single_port, [it.home / "filler" for it in cluster.nodes]
        for filler in fillers:
            filler.write_bytes(bytes(shutil.disk_usage(filler.parent).free - RESERVE_BYTES * 3 // 4))
        cluster.await_finding("disk_low")
        wait("OOM", lambda: str(pipelined(port, [("SET", "new", "value")])[0]).startswith("-OOM"))
        ask(port, "SET", "new", "value")
        check(ask(port, "DEL", "new") in ("0", "1"), "deletes fail")
        cluster.check_keys()
        for filler in fillers:
            filler.unlink()
        cluster.await_well()
        cluster.write()
    finally:
        for node in cluster.nodes:
            node.kill()
            subprocess.run(["umount", "--lazy", node.home], check=False)


def disk_damaged(cluster: Cluster) -> None:
    cluster.create()
    first, second = cluster.nodes[2], cluster.nodes[1]
    print("  a block of the engine:")
    damage_table(cluster, first)
    show_log(first, "asking the cluster for a repair")
    await_repair(cluster, first)
    show_log(first, "copied all partitions except")

    print("  the WAL:")
    second.kill()
    flip_bit(max(second.home.glob("log/*.log")), 5_000)
    second.start(cluster.binary)
    show_log(second, "asking the cluster for a repair")
    await_repair(cluster, second)
    # Only the two repaired replicas are left to answer.
    cluster.nodes[0].stop()
    wait("a quorum of the repaired nodes", lambda: cluster.wrong_keys(via=1) == 0)
    cluster.write(via=1)
    cluster.nodes[0].start(cluster.binary)
    cluster.await_well()

    print("  a second block within a day:")
    damage_table(cluster, first)
    cluster.await_finding("repair_refused")
    cluster.check_keys()


def lose_disk(node: Member) -> None:
    node.kill()
    shutil.rmtree(node.home)


def node_lost(cluster: Cluster) -> None:
    cluster.create()
    lose_disk(cluster.nodes[2])
    cluster.await_finding("nodes_down")
    cluster.write()
    cluster.nodes[2].start(cluster.binary)
    commands = [it["command"] for it in cluster.await_finding("disk_lost")["todo"] if it.get("command")]
    # The command is refused while gossip still takes the old node for alive.
    wait("gossip to give up the old node", lambda: cluster.nodes[0].metric("mydatastore_peers_alive") <= 2)
    cluster.run(*commands[0].split()[1:])
    cluster.await_well()
    check(cluster.wrong_keys(read_quorum=3) == 0, "the new replica does not answer")


def majority_lost(cluster: Cluster) -> None:
    cluster.create()
    # With R = 3, read repair brings every key to the survivor.
    wait("all replicas have all keys", lambda: cluster.wrong_keys(read_quorum=3) == 0)
    for node in cluster.nodes[1:]:
        lose_disk(node)
    cluster.await_finding("no_quorum")
    ask(cluster.nodes[0].single_port, "SET", "new", "value")
    plan = [str(cluster.binary), "reform", "--json", "--node", f"127.0.0.1:{cluster.nodes[0].http_port}"]
    wait("a plan", lambda: subprocess.run(plan, capture_output=True, check=False).returncode == 0)
    cluster.run("reform", "--yes")
    cluster.await_finding("too_few_nodes")
    cluster.check_keys()
    for node in cluster.nodes[1:]:
        node.start(cluster.binary)
    wait("two waiting nodes", lambda: [it["state"] for it in cluster.health()["nodes"]] == ["serving"] * 3)
    cluster.run("join", "node-1", "node-2", "--wait")
    cluster.await_well()
    check(cluster.wrong_keys(read_quorum=3) == 0, "the new replicas do not answer")


def flushall(cluster: Cluster) -> None:
    cluster.create()
    port, backups = cluster.nodes[0].single_port, str(cluster.home / "backups")
    cluster.run("backup", "create", backups)
    ask(port, "SET", "after-the-backup", "value")
    ask(port, "FLUSHALL")
    show_log(cluster.nodes[0], "FLUSHALL")
    check(ask(port, "DBSIZE") == "0", "keys are left")
    ask(port, "SET", "after-the-flush", "value")
    cluster.run("backup", "list", backups)
    cluster.run("backup", "restore", backups, "--db", "0", "--keep-existing")
    cluster.check_keys()
    check(ask(port, "EXISTS", "after-the-backup") == "0", "a key is not from the backup")
    check(ask(port, "EXISTS", "after-the-flush") == "1", "a newer key is gone")


def certificate(cluster: Cluster) -> None:
    certs = cluster.home / "certs"
    make = ["faketime", "-f", f"-{DAY_S - CERTIFICATE_S}", str(cluster.binary), "cert"]
    subprocess.run([*make, "authority", "--dir", certs], check=True, capture_output=True)
    for node in cluster.nodes:
        subprocess.run([*make, "node", node.name, "--days", "1", "--dir", certs], check=True, capture_output=True)
        files = {"tls-cert": f"{node.name}.crt", "tls-key": f"{node.name}.key", "tls-ca": "ca.crt"}
        for flag, name in {**files, "gossip-key": "gossip.key"}.items():
            node.flags += [f"--{flag}-file", str(certs / name)]
        node.flags += ["--tls-nodes", "required", "--tls-clients", "optional"]
    cluster.create()
    show_log(cluster.nodes[0], "expire")
    status = [str(cluster.binary), "status", "--ca", str(certs / "ca.crt")]
    status += ["--node", f"localhost:{cluster.nodes[0].http_port}"]
    wait("the expiry", lambda: subprocess.run(status, capture_output=True, check=False).returncode != 0)
    refusal = subprocess.run(status, capture_output=True, text=True, check=False).stderr
    print(f"  a new TLS client: {refusal.strip()}")
    cluster.write()
    cluster.nodes[2].stop()
    cluster.nodes[2].start(cluster.binary)
    show_log(cluster.nodes[2], " expired")
    cluster.await_finding("nodes_down")
    check(not cluster.nodes[2].is_ready(), "a node has joined with an expired certificate")
    for node in cluster.nodes:
        for suffix in ("crt", "key"):
            (certs / f"{node.name}.{suffix}").unlink()
        cluster.run("cert", "node", node.name, "--dir", str(certs))
    cluster.await_well()
    cluster.check_keys(via=2)


def clock(cluster: Cluster) -> None:
    offset, node = cluster.home / "offset", cluster.nodes[2]
    offset.write_text("+0")
    library = subprocess.check_output(["faketime", "-m", "-f", "+0", "printenv", "LD_PRELOAD"], text=True)
    faked = {"LD_PRELOAD": library.strip(), "FAKETIME_TIMESTAMP_FILE": str(offset)}
    faked |= {"FAKETIME_CACHE_DURATION": "1", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
    os.environ.update(faked)
    node.start(cluster.binary)
    for name in faked:
        del os.environ[name]
    cluster.create()
    ask(node.resp_port, "SET", "session", "value", "EX", "600")
    offset.write_text("+1h")
    cluster.await_finding("not_serving")
    check(ask(node.resp_port, "SET", "new", "value").startswith("-LOADING"), "it writes with a wrong clock")
    check(ask(node.resp_port, "GET", "session") == "value", "a key has expired early")
    cluster.write()
    offset.write_text("+0")
    cluster.await_well()
    cluster.write(via=2)
    cluster.check_keys()


DISASTERS: dict[str, Callable[[Cluster], None]] = {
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
    cluster = Cluster(binary, home, keys)
    try:
        DISASTERS[name](cluster)
    except BaseException:
        print(f"the logs are in {home}", flush=True)
        raise
    finally:
        for node in cluster.nodes:
            node.kill()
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
