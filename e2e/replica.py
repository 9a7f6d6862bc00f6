#!/usr/bin/env python3
"""Lets a real Redis or Valkey follow three nodes as a replica, and hands the databases over to it.

    python3 e2e/replica.py target/release/mydatastore "$(which valkey-server)" [--seconds 600]

1. A replica that lacks a command by `rename-command` drops a transaction, and `status` has to say so.
2. Clients send random commands of all types, while the two nodes without the link are killed in turn. Whenever the
   clients pause and the offsets are equal, the replica has to read the same. It must get only one full copy.
3. `handover` is interrupted later and later, until it succeeds. Each time exactly one side has to accept writes.
4. A single node returns after a crash, a restore, with an older directory, and empty. Only after the crash may it
   overwrite its replica unasked.
5. A replica that restarts from its AOF gets a copy from a node that has kept running, and none from an older directory.
6. Three nodes are stopped together while clients write. The replica has to have every acknowledged write.
7. They are stopped in turn. The last one has to say that the replica may lack writes.

A seed fixes the commands, but not their timing.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from harness import PASSWORD, PATIENCE_S, Client, Node, ReplyError, start_cluster, wait
from random_commands import KEY_NAMES, draw, resize, templates_for
from redis_server import RedisServer, start_replica

DATABASES = (0, 7, 15)
#: Only Redis 8.8 can hold what these leave in a stream, and only after a new copy.
NEW_STREAMS = ("IDMP", "XNACK", "XCFGSET")
#: These give hash fields an expiry.
FIELD_EXPIRY = ("HEXPIRE", "HPEXPIRE", "HSETEX", "HGETEX")
LIBRARY = "#!lua name=library\nredis.register_function('f{0}', function() return {0} end)"


def read_key(client: Client, key: str, has_field_expiry: bool) -> Any:
    """All that a client can read of a key, but the times of consumers."""
    kind, expiry = client.pipeline([("TYPE", key), ("PEXPIRETIME", key)])

    def call(name: str, *arguments: str | int) -> Any:
        return client.pipeline([(*name.split(), key, *arguments)])[0]

    value: Any = None
    if kind == "string":
        value = call("GET")
        # `PFCOUNT` changes the header.
        value = (value[16:], call("PFCOUNT")) if value.startswith("HYLL") and key.startswith("p") else value
    elif kind == "list":
        value = call("LRANGE", 0, -1)
    elif kind == "set":
        value = sorted(call("SMEMBERS"))
    elif kind == "zset":
        words = call("ZRANGE", 0, -1, "WITHSCORES")
        value = (words[::2], [float(score) for score in words[1::2]])
    elif kind == "hash":
        names = sorted(call("HKEYS"))
        value = (names, call("HMGET", *names), has_field_expiry and call("HPEXPIRETIME", "FIELDS", len(names), *names))
    elif kind == "stream":
        words = call("XINFO STREAM", "FULL", "COUNT", 0)
        stream = dict(zip(words[::2], words[1::2], strict=True))
        value = [stream[name] for name in ("entries", "last-generated-id", "max-deleted-entry-id", "entries-added")]
        for words in stream["groups"]:
            group = dict(zip(words[::2], words[1::2], strict=True))
            consumers = [consumer[1] for consumer in group["consumers"]]
            value.append((group["name"], group["last-delivered-id"], group["pending"], consumers))
    return kind, expiry, value


class Trial:
    def __init__(self, options: argparse.Namespace, nodes: list[Node], replica: Client) -> None:
        self.nodes = nodes
        self.replica = replica
        self.url = f"redis://127.0.0.1:{options.port - 1}"
        self.lot = random.Random(options.seed)
        server = replica.info("server")
        valkey_version = int(server.get("valkey_version", "0").split(".")[0])
        self.has_field_expiry = valkey_version >= 9 or server["redis_version"].startswith("8")
        left_out = NEW_STREAMS if self.has_field_expiry else NEW_STREAMS + FIELD_EXPIRY
        templates = [one for one in templates_for("@redis8") if not any(word in one for word in left_out)]
        self.templates = ["!" + one.removeprefix("!") for one in templates]
        self.commands = 0

    def draw_command(self) -> list[str]:
        return resize(self.lot) if self.lot.random() < 0.03 else draw(self.lot.choice(self.templates), self.lot).words

    def write(self, seconds: float) -> None:
        """Errors do not matter: the replica has to have whatever has taken effect."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            commands = [["SELECT", str(self.lot.choice(DATABASES))]]
            commands += [self.draw_command() for _ in range(20)]
            if self.lot.random() < 0.02:
                commands.append(["FUNCTION", "LOAD", "REPLACE", LIBRARY.format(self.commands)])
            with contextlib.suppress(OSError, ReplyError), contextlib.closing(Client(self.nodes[0].port)) as client:
                self.commands += len(commands)
                client.pipeline(commands)

    def compare(self) -> None:
        """Asks any node for the offset."""
        with contextlib.closing(Client(self.lot.choice(self.nodes).port)) as client:

            def are_offsets_equal() -> bool:
                offset = client.info("replication")["master_repl_offset"]
                return offset == self.replica.info("replication")["slave_repl_offset"]

            wait("the offsets are equal", are_offsets_equal, pause_s=0.01)
            for database, key in itertools.product(DATABASES, KEY_NAMES):
                sides = []
                for side in (client, self.replica):
                    side.pipeline([("SELECT", database)])
                    sides.append(read_key(side, key, self.has_field_expiry))
                if sides[0] != sides[1]:
                    sys.exit(f"FAILED: {key} of database {database} differs: {sides}"[:5000])

    def survive_kills(self, seconds: float) -> int:
        deadline = time.monotonic() + seconds
        kills = 0
        while time.monotonic() < deadline:
            self.write(2.5)
            self.compare()
            victim = self.nodes[1 + kills % 2]
            victim.stop()
            kills += 1
            self.write(2)
            victim.start()
            self.write(1)
            victim.await_write()
            self.compare()
            if kills % 2 == 0:
                with contextlib.closing(Client(self.nodes[0].port)) as client:
                    client.pipeline([("SELECT", self.lot.choice(DATABASES)), ("FLUSHDB",)])
                self.compare()
        return kills

    def writable_sides(self) -> list[str]:
        with contextlib.closing(Client(self.nodes[0].port)) as client:
            sides = []
            for name, side in (("cluster", client), ("replica", self.replica)):
                with contextlib.suppress(ReplyError):
                    side.pipeline([("SET", "written", name)])
                    sides.append(name)
            return sides

    def hand_over(self) -> int:
        """Returns the number of interrupted runs."""
        node = self.nodes[0]
        for attempt in itertools.count():
            command = [str(node.binary), "handover", self.url, "--verify"]
            with subprocess.Popen(command, env=node.environment, stderr=subprocess.PIPE, text=True) as process:
                with contextlib.suppress(subprocess.TimeoutExpired):
                    process.wait(0.02 * 1.5**attempt)
                process.send_signal(signal.SIGINT)
                said = process.communicate()[1]
            expected = ["cluster" if process.returncode else "replica"]
            # Another node may hear a moment later that the databases are open.
            wait("a side accepts writes", self.writable_sides)
            sides = self.writable_sides()
            if sides != expected or (process.returncode > 0 and "interrupted" not in said):
                sys.exit(f"FAILED: {sides} accept writes after exit code {process.returncode}: {said}")
            if process.returncode == 0:
                break
        return attempt


def notice_a_dropped_transaction(options: argparse.Namespace, node: Node) -> None:
    with contextlib.ExitStack() as stack:
        start_replica(options.server, options.port - 1, node, ["--rename-command", "SELECT", ""], stack)
        client = stack.enter_context(contextlib.closing(Client(node.port)))
        wait("the link is online", lambda: "state=online" in client.info("replication")["slave0"])
        client.pipeline([("SADD", "dropped", "member")])
        wait("the node notices the dropped transaction", lambda: "dropped a transaction" in node.log.read_text())


def keep_the_last_copy(options: argparse.Namespace, stack: contextlib.ExitStack) -> None:
    home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    (node,) = start_cluster(options.binary.resolve(), home, options.port, 1, [], stack)
    replica = start_replica(options.server, options.port - 1, node, [], stack)

    def replicate(value: str) -> None:
        node.await_write()
        with contextlib.closing(Client(node.port)) as client:
            client.pipeline([("SET", "last", value)])
        wait(f"the replica has `{value}`", lambda: replica.pipeline([("GET", "last")]) == [value])

    def expect_refusal(words: str, value: str) -> None:
        wait(f"health says `{words}`", lambda: words in str(node.get("/v1/health")))
        if replica.pipeline([("GET", "last")]) != [value]:
            sys.exit(f"FAILED: the replica has lost `{value}`")
        replica.pipeline([("REPLICAOF", "NO", "ONE"), ("REPLICAOF", "127.0.0.1", node.port)])

    dump = Path(replica.pipeline([("CONFIG", "GET", "dir")])[0][1], "dump.rdb")
    if replica.info("replication")["master_replid"].encode() not in dump.read_bytes():
        sys.exit("FAILED: the replica would forget its replication ID at a restart")
    node.cli("backup", "create", str(home / "backup"))
    node.stop()
    shutil.copytree(node.directory, home / "older")
    node.start()
    replicate("after the crash")
    node.cli("backup", "restore", str(home / "backup"), "--replace", "--no-undo")
    expect_refusal("before a restore", "after the crash")
    (home / "empty").mkdir()
    for directory, words in (("older", "a later state"), ("empty", "another cluster")):
        replicate(directory)
        node.stop()
        shutil.rmtree(node.directory)
        (home / directory).rename(node.directory)
        node.start()
        expect_refusal(words, directory)


def keep_an_aof(options: argparse.Namespace, stack: contextlib.ExitStack) -> None:
    home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    (node,) = start_cluster(options.binary.resolve(), home, options.port, 1, [], stack)
    link = ["--masterauth", PASSWORD, "--replicaof", "127.0.0.1", str(node.port)]
    replica = RedisServer(options.server, options.port - 1, ["--appendonly", "yes", *link], stack)

    def replicate(value: str) -> None:
        node.await_write()
        with contextlib.closing(Client(node.port)) as client:
            client.call("SET", "last", value)
        wait(f"the replica has `{value}`", lambda: replica.client.call("GET", "last") == value)
        wait("its AOF is complete", has_whole_aof)

    def has_whole_aof() -> bool:
        fields = replica.client.info("persistence")
        return fields["aof_rewrite_in_progress"] == fields["aof_rewrite_scheduled"] == "0"

    replica.start()
    replicate("older")
    node.shut_down()
    shutil.copytree(node.directory, home / "older")
    node.start()
    replicate("before its restart")
    replica.shut_down()
    replica.start()
    replicate("newer")
    replica.shut_down()
    node.stop()
    shutil.rmtree(node.directory)
    (home / "older").rename(node.directory)
    node.start()
    replica.start()
    wait("health names the replica", lambda: "restarted from its AOF" in str(node.get("/v1/health")))
    if replica.client.call("GET", "last") != "newer":
        sys.exit("FAILED: an older directory has overwritten the AOF of the replica")


def stop_together(options: argparse.Namespace, stack: contextlib.ExitStack) -> None:
    home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    nodes = start_cluster(options.binary.resolve(), home, options.port, 3, [], stack)
    replica = start_replica(options.server, options.port - 1, nodes[0], [], stack)

    def count(node: Node) -> int:
        """Returns the last number that was acknowledged."""
        last = 0
        with contextlib.suppress(OSError, ReplyError), contextlib.closing(Client(node.port)) as client:
            while True:
                last = client.call("INCR", f"count:{node.port}")
        return last

    def counts_of_replica() -> list[int]:
        return [int(replica.call("GET", f"count:{node.port}") or 0) for node in nodes]

    with ThreadPoolExecutor(len(nodes)) as pool:
        counted = pool.map(count, nodes)
        try:
            wait("all clients write", lambda: all(counts_of_replica()))
        finally:
            for node in nodes:
                node.process.terminate()
        acknowledged = list(counted)
    for node in nodes:
        node.process.wait(PATIENCE_S)
    replicated = counts_of_replica()
    if any(has < wanted for has, wanted in zip(replicated, acknowledged, strict=True)):
        sys.exit(f"FAILED: after the stop the replica has {replicated} of {acknowledged} writes")


def stop_in_turn(options: argparse.Namespace, stack: contextlib.ExitStack) -> None:
    home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    nodes = start_cluster(options.binary.resolve(), home, options.port, 3, [], stack)
    start_replica(options.server, options.port - 1, nodes[-1], [], stack)
    for node in nodes:
        node.shut_down()
    if "the Redis replica may lack the last writes" not in nodes[-1].log.read_text():
        sys.exit("FAILED: the last node has stopped without a snapshot, and has not said so")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("server", help="the program of Redis 7.0 or later, or of Valkey")
    parser.add_argument("--seconds", type=float, default=15)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--port", type=int, default=16439, help="of the first node; the replica gets the one before it")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        nodes = start_cluster(options.binary.resolve(), home, options.port, 3, [], stack)
        notice_a_dropped_transaction(options, nodes[1])
        trial = Trial(options, nodes, start_replica(options.server, options.port - 1, nodes[0], [], stack))
        kills = trial.survive_kills(options.seconds)
        interrupts = trial.hand_over()
        with contextlib.closing(Client(nodes[0].port)) as client, contextlib.suppress(ReplyError):
            client.pipeline([("FUNCTION", "LOAD", "REPLACE", LIBRARY.format("0"))])
            sys.exit("FAILED: the cluster accepts a function library after the handover")
        ends = [line for line in nodes[0].log.read_text().splitlines() if "Redis replica has ended" in line]
        if ends:
            sys.exit(f"FAILED: the replica has needed more than one copy: {ends}")
    for scenario in (keep_the_last_copy, keep_an_aof, stop_together, stop_in_turn):
        with contextlib.ExitStack() as stack:
            scenario(options, stack)
    print(f"equal after {trial.commands} commands, {kills} kills and {interrupts} interrupted handovers")
    return 0


if __name__ == "__main__":
    sys.exit(main())
