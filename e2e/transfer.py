#!/usr/bin/env python3
"""Imports from real Redis and Valkey servers into three real nodes, and exports back to them.

    python3 e2e/transfer.py BINARY SERVER... [--only files,follow] [--keys 1000000]

BINARY is `mydatastore`. Each SERVER is a `redis-server` or `valkey-server`, of version 6.2 or later. Everything
listens on the loopback interface. The checks:

    files      RDB and AOF in; RDB, JSON Lines and a running server out. Redis' own DEBUG DIGEST compares the ends.
    bad        damaged files and occupied databases change nothing; abort
    resume     the command and a node are killed during an import
    follow     a replica link under writes: killed, cut, overrun, verified, cut over
    scan       a user without PSYNC: a copy, and following by notifications through lost connections
    lost       each step of an import with the source restarted, emptied and dead, and with Ctrl-C
    fence      a cut-over that is interrupted or killed leaves the source writable
    sources    a replica with a prefix and a rate; expiring keys without CONFIG; the documented rights; a full cache
    commands   the forms in which a master replicates its write commands
    cluster    a Redis Cluster of three masters, followed into the Cluster port in both ways
    tls        a rediss:// server that wants a client certificate; needs `openssl`
    snapshot   `export` and the `--rdb` of the server's CLI show one instant while clients write
    jobs       only if named: a cut-over under BullMQ and Sidekiq, with the programs of clients/jobs.py
    cost       only if named: CPU per key against pipelined SET, and memory at ten times the keys

The last two have limits that are meant for an optimised build, and `cost` for at least 500,000 keys. A figure above
its limit is marked, and makes the exit code 1.
"""

from __future__ import annotations

import argparse
import collections
import contextlib
import functools
import itertools
import json
import os
import random
import re
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from harness import (
    SETTLE_S,
    Client,
    Command,
    ReplyError,
    await_settled,
    feature_levels,
    init_cluster,
    seeded_nodes,
    wait,
)
from redis_server import RedisServer

FAR_MS = 4_102_444_800_000
LIBRARY = "#!lua name=greetings\nredis.register_function('hello', function() return 'hello' end)"
QUEUES = Path(__file__).resolve().parent / "clients" / "queues"
FIRST_PORT = 17100
PORTS = itertools.count(FIRST_PORT + 100)
PATIENCE_S = 120.0
MISSED: list[str] = []

wait_for = functools.partial(wait, pause_s=0.05, patience_s=SETTLE_S)
wait_long = functools.partial(wait, pause_s=0.05, patience_s=PATIENCE_S)


def report(name: str, figure: float, limit: float) -> None:
    print(f"{name}: {figure:.2f}, {'within' if figure <= limit else 'ABOVE'} the limit of {limit}")
    MISSED.extend([name] * (figure > limit))


def stop(process: subprocess.Popen[Any], how: signal.Signals = signal.SIGKILL) -> int:
    process.send_signal(how)
    return process.wait(PATIENCE_S)


def transact(client: Client, *commands: Command) -> None:
    results = client.pipeline([("MULTI",), *commands, ("EXEC",)])[-1]
    assert not any(isinstance(result, ReplyError) for result in results), results


class Lab:
    """The nodes, and the processes of one check."""

    def __init__(self, binary: Path, redis: Path, home: Path, keys: int, stack: contextlib.ExitStack) -> None:
        self.binary = binary
        self.redis = redis
        self.home = home
        self.keys = keys
        self.nodes = seeded_nodes(binary, home, FIRST_PORT, count=3, stack=stack)
        #: Closing it kills the servers and commands that the check has started.
        self.started = stack.enter_context(contextlib.ExitStack())

    def form(self, partitions: int) -> None:
        init_cluster(self.nodes, "--partitions", str(partitions))
        wait_for("the level is in force", lambda: min(feature_levels(self.nodes)) > 0)

    def command(self, *words: object) -> list[str]:
        return [str(self.binary), *map(str, words), "--node", ",".join(node.http_address for node in self.nodes)]

    def run(self, *words: object, codes: tuple[int, ...] = (0,)) -> str:
        done = subprocess.run(self.command(*words), cwd=self.home, capture_output=True, text=True, timeout=600)
        assert done.returncode in codes, f"{words} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
        return done.stdout if "--json" in words else done.stdout + done.stderr

    def start(self, *words: object) -> subprocess.Popen[bytes]:
        with open(self.home / "import.log", "ab") as log:
            process = subprocess.Popen(self.command(*words), cwd=self.home, stdout=log, stderr=log)
        self.started.callback(stop, process)
        return process

    def server(self, *options: str, dump: Path | None = None) -> RedisServer:
        server = RedisServer(self.redis, next(PORTS), ["--repl-diskless-sync-delay", "0", *options], self.started)
        if server.major >= 7:
            server.options += ["--enable-debug-command", "yes"]
        if dump is not None:
            dump.rename(server.directory / "dump.rdb")
        server.start()
        return server

    def client(self, database: int = 0) -> Client:
        client = Client(self.nodes[0].port, login=(), timeout_s=PATIENCE_S)
        client.call("SELECT", database)
        return client

    def stage(self) -> str | None:
        load = self.nodes[0].get("/v1/load")["load"]
        return json.loads(load["note"])["stage"] if load else None

    def load_id(self) -> int:
        load = self.nodes[0].get("/v1/load")["load"]
        return int(load["id"]) if load else 0

    def follow(self, server: RedisServer, *options: object) -> subprocess.Popen[bytes]:
        before = self.load_id() if {"--scan", "--start-over"} & set(options) else None
        follower = self.start("import", server.url, "--follow", *options)

        def is_following() -> bool:
            assert follower.poll() is None, (self.home / "import.log").read_text()
            # A command with --scan begins with a pass, also where another one has followed.
            return self.load_id() != before and self.stage() == "following"

        wait_long("the import follows", is_following)
        return follower

    def verify(self, server: RedisServer, *options: object) -> int:
        report = json.loads(self.run("import", "verify", server.url, "--json", *options))
        assert report["equal"] > 0 and not report["left_out"]["count"], report
        return int(report["equal"])


def restart(server: RedisServer) -> None:
    server.stop()
    server.start()


def fill(server: RedisServer, length: int, string_mib: int, *, fields_expire: bool = True) -> None:
    """Short and long values of all types."""
    fields_expire &= server.major >= 8 + server.is_valkey
    numbers, noise = range(length), random.Random(1).randbytes
    commands: list[Command] = [("SET", f"key:{n}", n * 37, *("PXAT", FAR_MS + n) * (n % 2)) for n in numbers]
    commands += [("SET", b"\0\xff\r\n", noise(300)), ("SET", "", ""), ("SET", "repeats", "abc" * 500_000)]
    commands += [("SET", "large", noise(string_mib << 20)), ("PFADD", "sketch", *numbers)]
    for name, count in (("short", 3), ("long", length)):
        for n in range(count):
            commands += [("RPUSH", f"{name}:list", noise(n % 90)), ("SADD", f"{name}:set", n, f"m{n}")]
            commands += [("HSET", f"{name}:hash", f"f{n}", n), ("ZADD", f"{name}:zset", n / 7, f"m{n}")]
            commands += [("XADD", f"{name}:stream", f"{n + 1}-1", "n", n)]
        commands += [("XGROUP", "CREATE", f"{name}:stream", "g", 0), ("PEXPIREAT", f"{name}:set", FAR_MS)]
        commands += [("XREADGROUP", "GROUP", "g", "c", "COUNT", count // 2 + 1, "STREAMS", f"{name}:stream", ">")]
        commands += [("XDEL", f"{name}:stream", "1-1")]
        commands += [("HPEXPIREAT", f"{name}:hash", FAR_MS, "FIELDS", 1, "f1")] * fields_expire
    commands += [("FUNCTION", "LOAD", LIBRARY)] * (server.major >= 7)
    server.client.in_batches([*commands, ("SELECT", 15), ("SET", "key:1", "other"), ("SELECT", 0)])


def check_files(lab: Lab) -> None:
    source = lab.server("--appendonly", "yes")
    fill(source, 3000, 17)
    source.client.call("SAVE")
    print(lab.run("import", source.directory / "dump.rdb", "--replace", "--no-undo").strip())
    count, digest = lab.verify(source), source.client.call("DEBUG", "DIGEST")
    assert count == source.client.call("DBSIZE") + 1
    assert source.major < 7 or lab.client().call("FCALL", "hello", 0) == "hello"
    lab.run("export", "out.jsonl", "--replace")
    lab.run("import", "out.jsonl", "--replace", "--no-undo")
    if source.major >= 7:
        print(lab.run("export", "out.rdb", "--for", "valkey" if source.is_valkey else "redis").strip())
        loaded, running = lab.server(dump=lab.home / "out.rdb"), lab.server()
        lab.run("export", running.url)
        for copy in (loaded, running):
            assert copy.client.call("DEBUG", "DIGEST") == digest
            assert copy.client.call("FCALL", "hello", 0) == "hello"
            assert lab.verify(copy) == count
    source.client.call("DEL", "large")
    source.client.call("BGREWRITEAOF")
    wait_for("the AOF is rewritten", lambda: "aof_rewrite_in_progress:0" in source.client.call("INFO"))
    write_some(source.client, random.Random(1), 500, has_databases=True)
    source.client.call("CONFIG", "SET", "appendfsync", "always")
    source.client.call("SET", "last", "write")
    aof = source.directory / ("appendonlydir" if source.major >= 7 else "appendonly.aof")
    print(lab.run("import", aof, "--replace", "--no-undo").strip())
    lab.verify(source)


def check_bad(lab: Lab) -> None:
    source = lab.server("--databases", "17")
    source.client.pipeline([("SET", "a", 1), ("SELECT", 16), ("SET", "b", 1), ("SAVE",)])
    dump, cut = source.directory / "dump.rdb", lab.home / "cut.rdb"
    cut.write_bytes(dump.read_bytes()[:-12])
    lab.client().call("SET", "old", 1)
    assert "cut.rdb: at byte" in lab.run("import", cut, "--replace", "--no-undo", codes=(2,))
    assert "--skip databases" in lab.run("import", dump, "--check", codes=(1,))
    assert "key `b` of database 16" in lab.run("import", dump, "--replace", "--no-undo", codes=(2,))
    assert "database 0 has keys" in lab.run("import", dump, "--skip", "databases", codes=(2,))
    assert lab.client().call("KEYS", "*") == ["old"]
    follower = lab.follow(source, "--source-db", 0, "--db", 5)
    assert lab.client(5).error_of("GET", "a").startswith("LOADING")
    assert lab.client().call("GET", "old") == "1"
    source.client.call("SWAPDB", 0, 1)
    assert follower.wait(PATIENCE_S) == 2
    lab.run("import", "abort")
    assert lab.client(5).call("KEYS", "*") == []


def check_resume(lab: Lab) -> None:
    source = lab.server()
    source.client.in_batches(("RPUSH", f"list:{n % 7}", f"{n:0100}") for n in range(60_000))
    lab.run("import", source.url, "--check")

    def batches() -> float:
        lines = lab.nodes[0].fetch("/metrics").decode().splitlines()
        return sum(float(line.rsplit(" ", 1)[1]) for line in lines if "/v1/load/batches" in line)

    for victim in (None, lab.nodes[1]):
        before, command = batches(), lab.start("import", source.url)
        wait_long("some batches are loaded", lambda: batches() >= before + 2)  # noqa: B023
        if victim is None:
            stop(command)
            assert lab.client().error_of("LLEN", "list:0").startswith("LOADING")
            continue
        victim.stop()
        assert command.wait(PATIENCE_S) == 0, (lab.home / "import.log").read_text()
        victim.start()
    assert "resuming" in (lab.home / "import.log").read_text()
    assert lab.verify(source) == 7
    await_settled("the node is back", lab.nodes, patience_s=PATIENCE_S)


def write_some(client: Client, draw: random.Random, count: int, *, has_databases: bool) -> None:
    """Commands that must not run twice, and keys that expire in a moment."""
    commands: list[Command] = [("XGROUP", "CREATE", "{a}events", "g", 0, "MKSTREAM")]
    commands *= not client.call("EXISTS", "{a}events")
    script = "redis.call('INCR', KEYS[1]) redis.call('RPUSH', KEYS[2], redis.call('TIME')[2])"
    for _ in range(count):
        n = draw.randrange(20)
        is_rare = has_databases and n < 2
        choices: list[list[Command]] = [
            [("INCR", f"{{a}}count:{n}"), ("HINCRBYFLOAT", "{a}sums", n, 0.25)],
            [("RPUSH", "{a}queue", n, draw.random()), ("LMOVE", "{a}queue", "{a}done", "LEFT", "RIGHT")],
            [("SET", f"{{a}}brief:{n}", 5, "PX", 50), ("INCR", f"{{a}}brief:{n}"), ("PERSIST", "{a}brief:1")],
            [("SADD", "{a}pool", n, draw.random()), ("SPOP", "{a}pool"), ("PFADD", "{a}seen", draw.random())],
            [("XADD", "{a}events", "MAXLEN", "~", 200, "*", "n", n)],
            [("XREADGROUP", "GROUP", "g", f"c{n % 2}", "COUNT", 2, "STREAMS", "{a}events", ">")],
            [("EVAL", script, 2, "{a}scripts", "{a}times"), ("ZINCRBY", "{a}rank", 0.1, n)],
            [("MOVE", f"{{a}}count:{n}", 1), ("COPY", "{a}sums", "copy", "DB", 1, "REPLACE")] * is_rare,
            [("SELECT", 1), ("FLUSHDB",), ("SELECT", 0)] * (is_rare and n == 0),
        ]
        commands += draw.choice(choices)
    client.pipeline(commands)


@contextlib.contextmanager
def writing(port: int, *, has_databases: bool) -> Iterator[None]:
    """Writes until the server is fenced, which must happen before the block ends."""
    ends: list[Exception] = []

    def write() -> None:
        client, draw = Client(port, login=(), timeout_s=PATIENCE_S), random.Random(2)
        try:
            while True:
                write_some(client, draw, 3, has_databases=has_databases)
                time.sleep(0.1)
        except (ReplyError, OSError) as error:
            ends.append(error)

    writer = threading.Thread(target=write, daemon=True)
    writer.start()
    yield
    writer.join(PATIENCE_S)
    assert "NOREPLICAS" in str(ends), ends


def syncs(server: RedisServer) -> tuple[int, int]:
    """The full syncs that it has served, and the partial ones."""
    stats = server.client.info("stats")
    return int(stats["sync_full"]), int(stats["sync_partial_ok"])


def check_follow(lab: Lab) -> None:
    source = lab.server()
    fill(source, 300, 1)
    with writing(source.port, has_databases=True):
        follower = lab.follow(source, "--replace", "--no-undo")
        source.client.call("CLIENT", "KILL", "TYPE", "replica")
        wait_for("the link is back", lambda: syncs(source) == (1, 1))
        stop(follower)
        follower = lab.follow(source)
        wait_for("the stream continues", lambda: syncs(source) == (1, 2))
        print(lab.run("import", "verify", source.url, codes=(0, 3)).strip())
        stop(follower)
        source.client.pipeline([("DEL", "key:1"), ("SET", "overruns the backlog", "x" * (12 << 20))])
        source.client.pipeline([("DEL", "overruns the backlog")] + [("SET", "filler", "x" * 9000)] * 2000)
        first = lab.load_id()
        follower = lab.start("import", source.url, "--follow")
        wait_long("the import starts over", lambda: lab.load_id() > first and lab.stage() == "following")
        assert syncs(source)[0] >= 3
        source.client.call("SET", "large", "y" * (9 << 20))
        assert "is still being written" in lab.run("import", "finish", source.url, "--no-fence", codes=(2,))
        # The fence is the default.
        print(lab.run("import", "finish", source.url).strip())
    assert follower.wait(PATIENCE_S) == 0
    lab.verify(source)


def check_scan(lab: Lab) -> None:
    source = lab.server()
    fill(source, 300, 1)
    source.client.call("ACL", "SETUSER", "ann", "on", ">s@cret", "~*", "&*", "+@all", "-psync", "-sync", "-replconf")
    source.url = source.url.replace("//", "//ann:s%40cret@")
    refusal = lab.run("import", source.url, "--replace", "--no-undo", codes=(2,))
    assert "--scan" in refusal and "cret" not in refusal
    print(lab.run("import", source.url, "--replace", "--no-undo", "--scan").strip())
    lab.verify(source)

    refusal = lab.run("import", source.url, "--follow", "--scan", "--replace", "--no-undo", codes=(2,))
    assert "add the flags EA" in refusal
    source.client.call("CONFIG", "SET", "notify-keyspace-events", "EA")

    def has(key: str) -> bool:
        """Looks without `import verify`, which would have the key read again."""
        path = f"/v1/records/scan?load={lab.load_id()}&partition="
        return any(key.encode() in lab.nodes[0].fetch(f"{path}{n}", body=b"") for n in range(16))

    source.client.pipeline([("SELECT", 9), ("SET", "first marked key", 1), ("SELECT", 0)])
    with writing(source.port, has_databases=True):
        follower = lab.follow(source, "--scan", "--replace", "--no-undo")
        other = Client(source.port, login=())
        other.pipeline([("SELECT", 9), ("SET", "second marked key", 1)])
        wait_for("a notified key is loaded", lambda: has("second marked key"))
        transact(other, ("CLIENT", "KILL", "USER", "ann"), ("DEL", "first marked key"))
        wait_long("a pass finds the deletion", lambda: not has("first marked key"))
        stop(follower)
        other.call("DEL", "second marked key")
        follower = lab.follow(source, "--scan")
        assert not has("second marked key")
        # These send no keyspace notification.
        source.client.pipeline([("SWAPDB", 15, 14), ("XCLAIM", "long:stream", "g", "c", 0, "2-1", "RETRYCOUNT", 7)])
        assert "is still being written" in lab.run("import", "finish", source.url, "--no-fence", codes=(2,))
        print(lab.run("import", "finish", source.url, "--fence").strip())
    assert follower.wait(PATIENCE_S) == 0
    assert lab.client().call("XPENDING", "long:stream", "g", "2-1", "2-1", 1)[0][3] == 7
    lab.verify(source)
    assert syncs(source) == (0, 0)


def lose_source(lab: Lab, step: str, fate: str, *, is_interrupted: bool) -> None:
    """The copy has 200 keys, and the source comes back with 100, with none, or not at all."""
    # With a snapshot on disk, the source would come back with that.
    source, client = lab.server("--notify-keyspace-events", "EA", "--repl-diskless-sync", "yes"), lab.client()
    sets: list[Command] = [("SET", n, random.randbytes(8000)) for n in range(200)]
    source.client.pipeline(sets[:100] + [("SAVE",)] * (fate == "restarted") + sets[100:])
    has_library = source.major >= 7 and step != "scanning"
    source.client.pipeline([("FUNCTION", "LOAD", LIBRARY)] * has_library)
    client.pipeline([("FLUSHDB",), ("FUNCTION", "FLUSH")])
    options = ("--db", 0, *["--scan"] * (step == "scanning"))
    if step == "loading":
        follower = lab.start("import", source.url, "--follow", "--rate", "512KiB", *options)
        wait_long("the snapshot is being loaded", lambda: client.call("DBSIZE") > 0)
    else:
        follower = lab.follow(source, *options)
    if is_interrupted:
        stop(follower, signal.SIGINT)
    source.stop()
    if fate != "dead":
        restart(source)
        assert is_interrupted or follower.wait(PATIENCE_S) == 2
        assert "add --start-over" in lab.run("import", source.url, "--follow", *options, codes=(2,))
    for command in ("verify", "finish"):
        lab.run("import", command, source.url, codes=(2, 3))
    if fate == "restarted":
        assert client.call("DBSIZE") == 200
        follower = lab.follow(source, "--start-over", *options)
        lab.run("import", "finish", source.url, "--verify")
        assert client.call("DBSIZE") == 100
    else:
        warnings = json.loads(lab.run("import", "finish", "--force", "--json"))["warnings"]
        assert bool(warnings) == (step == "scanning"), warnings
        assert client.in_batches(("STRLEN", n) for n in range(200)) == [8000] * 200
        assert not has_library or client.call("FCALL", "hello", 0) == "hello"
    follower.wait(PATIENCE_S)
    lab.started.close()


def check_lost(lab: Lab) -> None:
    steps, fates = ("loading", "following", "scanning"), ("restarted", "emptied", "dead")
    for step, fate, is_interrupted in itertools.product(steps, fates, (False, True)):
        print(f"{step}, {fate}{', Ctrl-C' * is_interrupted}", flush=True)
        lose_source(lab, step, fate, is_interrupted=is_interrupted)

    # The source dies while it sends the snapshot that was to replace the copy. Then the spool is lost too.
    source = lab.server()
    source.client.in_batches(("SET", n, n) for n in range(100))
    stop(lab.follow(source, "--db", 1))
    source.client.call("CONFIG", "SET", "rdb-key-save-delay", 100_000)
    follower = lab.start("import", source.url, "--follow", "--db", 1, "--start-over")
    wait_long("the snapshot has begun", lambda: syncs(source)[0] == 2)
    source.stop(signal.SIGTERM)
    stop(follower)
    (lab.home / "mydatastore-import").rename(lab.home / "lost")
    assert "libraries were not copied" in lab.run("import", "finish", "--force")
    assert len(lab.client(1).call("KEYS", "*")) == 100

    # A first snapshot that has not arrived is no copy.
    restart(source)
    source.client.pipeline([("SET", "a", 1), ("CONFIG", "SET", "rdb-key-save-delay", 10_000_000)])
    lab.start("import", source.url, "--follow", "--db", 2)
    wait_long("the snapshot has begun", lambda: syncs(source)[0] == 1)
    source.stop(signal.SIGTERM)
    assert "no complete copy" in lab.run("import", "finish", "--force", codes=(2,))


def check_fence(lab: Lab) -> None:
    source = lab.server("--min-replicas-max-lag", "7")
    source.client.in_batches(("SET", n, n) for n in range(20_000))
    lab.follow(source, "--db", 0)

    def settings() -> list[str]:
        return [source.client.call("CONFIG", "GET", f"min-replicas-{name}")[1] for name in ("to-write", "max-lag")]

    for how in (signal.SIGINT, signal.SIGTERM, signal.SIGKILL):
        finish = lab.start("import", "finish", source.url, "--fence", "--verify")
        while settings() != ["9999", "10"]:
            assert finish.poll() is None
            time.sleep(0.002)
        assert stop(finish, how) != 0
        assert ("was fenced" in lab.run("import", "status")) == (how == signal.SIGKILL) == (settings() != ["0", "7"])
    assert "accepts writes again" in lab.run("import", "abort")
    assert settings() == ["0", "7"]


def check_sources(lab: Lab) -> None:
    master = lab.server()
    replica = lab.server("--replicaof", "127.0.0.1", str(master.port))
    wait_for("the replica is linked", lambda: "master_link_status:up" in replica.client.call("INFO"))
    master.client.pipeline([("SELECT", 3), ("MSET", "shop:a", 1, "blog:a", 1), ("WAIT", 1, 0)])
    lab.follow(replica, "--prefix", "shop:", "--rate", "1MiB")
    master.client.pipeline([("MSET", "shop:b", 1, "blog:b", 1), ("WAIT", 1, 0)])
    assert lab.verify(replica) == 2
    assert "URL of its master" in lab.run("import", "finish", replica.url, codes=(2,))
    lab.run("import", "finish", master.url, "--fence", "--verify")
    assert sorted(lab.client(3).call("KEYS", "*")) == ["shop:a", "shop:b"]

    sessions = lab.server("--rename-command", "CONFIG", "")
    lab.follow(sessions, "--db", 1)
    sessions.client.in_batches(("SET", n, n, "PX", 50 * n) for n in range(1, 2000))
    lab.run("import", "finish", sessions.url)

    cache = lab.server("--maxmemory", "44mb", "--maxmemory-policy", "allkeys-lru")
    for n in range(300):
        cache.client.call("SET", n, random.randbytes(110_000))
    lab.run("import", cache.url, "--scan", "--check")
    assert cache.client.call("DBSIZE") == 300

    # Redis 6 has no rules for subcommands, and cannot continue its stream after a restart.
    if master.major < 7:
        return
    docs = Path(__file__).resolve().parent.parent / "docs"
    manual = (docs / "from-redis.md").read_text() + (docs / "reference/import.md").read_text()
    rights, scan_rights = (it.split() for it in re.findall(r"^ACL SETUSER mover (.*)", manual, re.MULTILINE))
    for rules, options in ((rights, ()), (scan_rights, ("--scan",))):
        source = lab.server("--notify-keyspace-events", "EA", "--user", "mover", *rules)
        source.url = source.url.replace("//", "//mover:PASSWORD@")
        fill(source, 10, 0)
        lab.follow(source, "--replace", "--no-undo", *options)
        for _ in range(0 if options else 2):
            with contextlib.suppress(ConnectionError):
                source.client.call("SHUTDOWN", "SAVE")
            restart(source)
            source.client.pipeline([("INCR", "restarts"), ("WAIT", 1, 0)])
        lab.verify(source)
        lab.run("import", "finish", source.url, "--fence")
        assert source.client.call("ACL", "LOG") == []


# Commands that a master rewrites for its replicas. A server refuses those that it does not have.
REWRITTEN = """
SETEX a 999 1; PSETEX b 999999 1; GETSET a 2; SET a 3 XX GET EX 999; SET a 4 IFEQ 3 KEEPTTL; GETEX a PERSIST
GETEX a EX 999; INCRBYFLOAT a 0.1; INCREX n EX 999; GETDEL b; MSETEX 2 c 1 d 2 NX EX 999; MSETEX 1 c 3 XX KEEPTTL
MSETNX e 1 f 2; DELEX e IFEQ 1; DELIFEQ f 2; EXPIRE a 9999 GT; EXPIRE d -1; BITFIELD i INCRBY u4 3 9; BITOP NOT j i
PFADD p a b; PFCOUNT p; PFMERGE q p; RPUSH l 5 4 3 2 1 9 8 7; BLPOP l 1; BLMPOP 1 1 l RIGHT COUNT 2
BLMOVE l m LEFT RIGHT 1; BRPOPLPUSH l m 1; SORT l STORE o; SORT l BY nosort GET # STORE o2; SADD s 1 2 3 4; SPOP s 2
ZADD z 1 a 2 b 3 c 4 d 5 e; BZPOPMIN z 1; BZMPOP 1 1 z MAX COUNT 2; ZRANGESTORE y z 0 -1; GEOADD g NX CH 13 52 a
GEORADIUS g 13 52 1 km STORE g2; GEOSEARCHSTORE g3 g FROMMEMBER a BYRADIUS 1 km; HSET h a 1 b 2 c 3 d 4 e 5
HEXPIRE h 999 NX FIELDS 2 a b; HINCRBYFLOAT h a 0.5; HINCRBY h a 1; HGETEX h EX 999 FIELDS 1 c; HGETDEL h FIELDS 1 d
HGETEX h PERSIST FIELDS 1 b; HSETEX h FNX EX 999 FIELDS 1 f 1; HSETEX h FXX KEEPTTL FIELDS 1 f 2; HEXPIRE h 0 FIELDS 1 e
XADD x MAXLEN ~ 450 LIMIT 100 * a 1; XTRIM x MINID ~ 250 LIMIT 100; XADD x DELREF MAXLEN ~ 350 LIMIT 10 * a 1
XADD x IDMP p 1 * a 1; XADD x IDMP p 1 * a 1; XADD x IDMPAUTO p MAXLEN ~ 999 LIMIT 5 * a 2; XCFGSET x IDMP-MAXSIZE 1
XADD x IDMP p 1 * a 1; XADD w IDMP p 1 MAXLEN 0 * a 1; XADD w IDMP p 1 * a 1; XGROUP CREATE x g 500; XGROUP CREATE x k $
XREADGROUP GROUP g c COUNT 9 STREAMS x >; XREADGROUP GROUP g d NOACK COUNT 1 STREAMS x >; XDEL x 502
XAUTOCLAIM x g e 0 0 COUNT 3; XCLAIM x g f 0 505; XREADGROUP GROUP g i COUNT 1 CLAIM 0 STREAMS x >
XACKDEL x g DELREF IDS 1 506; XDELEX x ACKED IDS 1 507; XNACK x g FAIL IDS 1 508; XGROUP SETID x k 0
"""


def check_commands(lab: Lab) -> None:
    source = lab.server()
    source.client.in_batches(("XADD", "x", n + 1, "a", 1) for n in range(600))
    follower = lab.follow(source)
    refused = [it for it in re.split("; |\n", REWRITTEN.strip()) if source.client.error_of(*it.split())]
    print(f"the server has refused {len(refused)} commands")
    said = lab.run("import", "finish", source.url, "--verify", codes=(0, 3))
    assert follower.wait(PATIENCE_S) == 0 and "opened" in said, (lab.home / "import.log").read_text()


def check_cluster(lab: Lab) -> None:
    masters = [lab.server("--cluster-enabled", "yes") for _ in range(3)]
    for number, master in enumerate(masters):
        master.client.call("CLUSTER", "ADDSLOTS", *range(16384 * number // 3, 16384 * (number + 1) // 3))
        master.client.call("CLUSTER", "MEET", "127.0.0.1", masters[0].port)
    wait_for("the cluster has formed", lambda: all("state:ok" in it.client.call("CLUSTER", "INFO") for it in masters))
    for master, n in itertools.product(masters, range(600)):
        master.client.error_of("RPUSH", f"key:{n}", n)
    lab.run("import", masters[1].url, "--db", 2, "--replace", "--no-undo")
    assert lab.verify(masters[0], "--db", 2) == 600
    # The tag `{a}` is in the last master's slots.
    with writing(masters[2].port, has_databases=False):
        lab.follow(masters[0], "--db", "cluster", "--replace", "--no-undo")
        masters[1].client.call("FLUSHALL")
        print(lab.run("import", "finish", masters[0].url, "--fence", "--verify").strip())
    assert 380 < lab.verify(masters[0], "--db", "cluster") < 480
    for master in masters:
        master.client.call("CONFIG", "SET", "min-replicas-to-write", 0)
        master.client.call("CONFIG", "SET", "notify-keyspace-events", "KA")
    lab.follow(masters[0], "--db", "cluster", "--replace", "--no-undo", "--scan")
    masters[0].client.call("FLUSHALL")
    print(lab.run("import", "finish", masters[0].url, "--no-fence").strip())
    assert 180 < lab.verify(masters[0], "--db", "cluster") < 280


def check_tls(lab: Lab) -> None:
    def certificate(name: str, *options: str) -> None:
        command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
        command += ["-subj", f"/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.crt", *options]
        subprocess.run(command, cwd=lab.home, check=True, capture_output=True)

    certificate("ca")
    certificate("other")
    extensions = ("-addext", "basicConstraints=CA:FALSE", "-addext", "subjectAltName=IP:127.0.0.1")
    certificate("own", "-CA", "ca.crt", "-CAkey", "ca.key", *extensions)

    def server() -> RedisServer:
        port = next(PORTS)
        files = ("--tls-cert-file", f"{lab.home}/own.crt", "--tls-key-file", f"{lab.home}/own.key")
        started = lab.server("--tls-port", str(port), "--tls-ca-cert-file", f"{lab.home}/ca.crt", *files)
        started.url = f"rediss://127.0.0.1:{port}"
        return started

    source, own = server(), ("--redis-cert", "own.crt", "--redis-cert-key", "own.key")
    login = ("--redis-ca", "ca.crt", *own)
    fill(source, 300, 1)
    for wrong, cause in ((("--redis-ca", "other.crt", *own), "UnknownIssuer"), (login[:2], "CertificateRequired")):
        refusal = lab.run("import", source.url, *wrong, codes=(2, 3))
        assert cause in refusal, refusal
    with writing(source.port, has_databases=False):
        lab.follow(source, *login)
        print(lab.run("import", "finish", source.url, "--fence", *login).strip())
    target = server()
    lab.run("export", target.url, *login)
    assert lab.verify(source, *login) == lab.verify(target, *login)


def check_snapshot(lab: Lab) -> None:
    source, port, accounts = lab.server(), lab.nodes[0].port, 2000
    # `--rdb` writes fields that expire in Redis' format.
    fill(source, 1000, 2, fields_expire=not source.is_valkey)
    lab.run("import", source.url)

    def cli(*words: object) -> subprocess.CompletedProcess[str]:
        command = [lab.redis.with_name(lab.redis.name.replace("server", "cli")), "-p", port, *words]
        return subprocess.run([*map(str, command)], cwd=lab.home, capture_output=True, text=True, timeout=PATIENCE_S)

    def loaded(*words: object) -> RedisServer:
        done = cli(*words, "out.rdb")
        assert done.returncode == 0, done.stderr
        return lab.server(dump=lab.home / "out.rdb")

    assert loaded("--rdb").client.call("DEBUG", "DIGEST") == source.client.call("DEBUG", "DIGEST")
    functions = loaded("--functions-rdb").client
    assert functions.call("FCALL", "hello", 0) == "hello" and functions.call("DBSIZE") == 0
    lab.client().call("ACL", "SETUSER", "ann", "on", ">secret", "+@all", "~app:*")
    refused = cli("--user", "ann", "--pass", "secret", "--rdb", "refused.rdb")
    assert refused.returncode != 0 and "NOPERM" in refused.stderr, refused.stderr

    bank, is_over, transfers = lab.client(3), threading.Event(), itertools.count()
    bank.in_batches(("SET", f"account:{n:04}:{'x' * 1000}", 100) for n in range(accounts))
    bank.in_batches(("RPUSH", "jobs:a", f"{n:0100}") for n in range(accounts))

    def transfer() -> None:
        while not is_over.wait(0.005):
            one, other = (f"account:{random.randrange(accounts):04}:{'x' * 1000}" for _ in range(2))
            move = ("LMOVE", "jobs:a", "jobs:z", "LEFT", "RIGHT")
            transact(bank, ("DECR", one), ("INCR", other), move)
            next(transfers)

    def exported() -> RedisServer:
        lab.run("export", "out.rdb", "--db", 3)
        return lab.server(dump=lab.home / "out.rdb")

    threading.Thread(target=transfer, daemon=True).start()
    for copy in (exported, lambda: loaded("--rdb")):
        before, client = next(transfers), copy().client
        assert next(transfers) > before + 2, "nothing was written meanwhile"
        client.call("SELECT", 3)
        assert sum(map(int, client.call("MGET", *client.call("KEYS", "account:*")))) == 100 * accounts
        assert client.call("LLEN", "jobs:a") + client.call("LLEN", "jobs:z") == accounts
    is_over.set()


class Switch:
    """Stands for a load balancer: it can hold back what clients send, and then move them to another port."""

    def __init__(self, target: int) -> None:
        self.target, self.port = target, next(PORTS)
        self.is_open = threading.Event()
        self.is_open.set()
        self.listener = socket.create_server(("127.0.0.1", self.port))
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while client := self.listener.accept()[0]:
            self.is_open.wait()
            server = socket.create_connection(("127.0.0.1", self.target))
            for ends in ((client, server, self.target), (server, client, None)):
                threading.Thread(target=self.forward, args=ends, daemon=True).start()

    def forward(self, one: socket.socket, other: socket.socket, target: int | None) -> None:
        with contextlib.suppress(OSError):
            while (data := one.recv(65536)) and (target is None or (self.is_open.wait() and target == self.target)):
                other.sendall(data)
        for end in (one, other):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)


def check_jobs(lab: Lab) -> None:
    source = lab.server()
    switch, is_over = Switch(source.port), threading.Event()
    programs = {"bullmq": ["node", f"{QUEUES}/bullmq.cjs"], "sidekiq": ["ruby", "-W0", f"{QUEUES}/sidekiq.rb"]}
    pushed: dict[str, list[int]] = {name: [] for name in programs}
    longest_s = dict.fromkeys(programs, 0.0)

    def start(name: str, role: str) -> subprocess.Popen[str]:
        command = [*programs[name], role, str(switch.port), f"{source.directory}/{name}"]
        # A worker logs each job, and would block on a pipe that nobody reads.
        pipe = subprocess.PIPE if role == "push" else subprocess.DEVNULL
        process = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL, text=True)
        lab.started.callback(stop, process)
        return process

    def push(name: str) -> None:
        pusher = start(name, "push")
        assert pusher.stdin is not None and pusher.stdout is not None
        for number in itertools.takewhile(lambda _: not is_over.wait(0.02), itertools.count()):
            began = time.monotonic()
            print(number, file=pusher.stdin, flush=True)
            pushed[name] += [number] * (pusher.stdout.readline() == "pushed\n")
            longest_s[name] = max(longest_s[name], (time.monotonic() - began) * (number > 0))

    def push_more() -> None:
        wanted = {name: len(numbers) + 150 for name, numbers in pushed.items()}
        wait_long("jobs are pushed", lambda: all(len(pushed[name]) >= wanted[name] for name in programs))

    def done(name: str) -> collections.Counter[int]:
        return collections.Counter(map(int, (source.directory / name).read_text().split()))

    pushers = [threading.Thread(target=push, args=(name,), daemon=True) for name in programs]
    for pusher in pushers:
        pusher.start()
    # The snapshot has waiting jobs, and the stream has their completion.
    push_more()
    lab.follow(source, "--replace", "--no-undo")
    for name in programs:
        start(name, "work")
    push_more()
    push_more()
    print(lab.run("import", "verify", source.url, codes=(0, 3)).strip())
    switch.is_open.clear()
    held = time.monotonic()
    print(lab.run("import", "finish", source.url, "--fence", "--verify").strip())
    switch.target = lab.nodes[0].port
    switch.is_open.set()
    report("seconds for which clients were held", time.monotonic() - held, 2)
    source.client.call("CLIENT", "KILL", "TYPE", "normal")
    push_more()
    is_over.set()
    for pusher in pushers:
        pusher.join()
    wait_long("all jobs have run", lambda: all(set(pushed[name]) <= set(done(name)) for name in programs))
    for name in programs:
        assert max(done(name).values()) == 1, done(name).most_common(5)
        print(f"{name}: {len(pushed[name])} jobs ran once each")
        report(f"{name}, seconds of the longest push", longest_s[name], 2)
    lab.started.close()
    back = lab.server()
    lab.run("export", back.url)
    print(f"exported back: {lab.verify(back)} keys are equal")


def check_cost(lab: Lab) -> None:
    def nodes_cpu_s() -> float:
        return sum(node.cpu_s() for node in lab.nodes)

    def measure(name: str, count: int, *words: object) -> tuple[float, int]:
        """The microseconds of CPU for a key, of the nodes and the command together, and the command's memory."""
        before, process = nodes_cpu_s(), lab.start(*words)
        peak_kib = 0
        # The peak in `wait4` would include this process, which the child was forked from.
        while not (ended := os.wait4(process.pid, os.WNOHANG))[0]:
            lines = Path(f"/proc/{process.pid}/status").read_text().splitlines()
            peak_kib = next((int(line.split()[1]) for line in lines if line.startswith("VmHWM")), peak_kib)
            time.sleep(0.05)
        assert ended[1] == 0, (lab.home / "import.log").read_text()
        nodes, own = (1e6 * s / count for s in (nodes_cpu_s() - before, ended[2].ru_utime + ended[2].ru_stime))
        print(f"{name}, {count} keys: nodes {nodes:.1f} us/key, command {own:.1f} us/key, {peak_kib / 1024:.1f} MiB")
        return nodes + own, peak_kib

    def sets(prefix: str, first: int, last: int) -> Iterator[Command]:
        return (("SET", f"{prefix}:{n:012}", random.randbytes(100)) for n in range(first, last))

    def set_us(name: str, client: Client) -> float:
        before = nodes_cpu_s()
        client.in_batches(sets("set", 0, lab.keys))
        us = 1e6 * (nodes_cpu_s() - before) / lab.keys
        print(f"pipelined SET {name}, {lab.keys} keys: nodes {us:.1f} us/key")
        return us

    source = lab.server()
    cluster_port = Client(lab.nodes[0].cluster_port, login=(), timeout_s=PATIENCE_S)
    sizes = []
    dump = source.directory / "dump.rdb"
    for database, first, count in ((7, 0, lab.keys // 10), (8, lab.keys // 10, lab.keys)):
        source.client.in_batches([*sets("key", first, count), ("SAVE",)])
        cluster_port.call("FLUSHDB")
        commands = {
            "import": ("import", dump, "--db", database),
            "import --db cluster": ("import", dump, "--db", "cluster"),
            "export": ("export", "cost.rdb", "--db", database, "--replace"),
            "import verify": ("import", "verify", source.url, "--db", database),
        }
        sizes.append({name: measure(name, count, *words) for name, words in commands.items()})
    small, large = sizes
    baselines = set_us("in a database", lab.client(6)), set_us("on the Cluster port", cluster_port)
    for name, us in zip(("import", "import --db cluster"), baselines, strict=True):
        report(f"{name}, CPU against SET on the same port", large[name][0] / us, 2.5)
    for name in large:
        report(f"{name}, memory at ten times the keys", large[name][1] / small[name][1], 1.2)


CHECKS: dict[str, Callable[[Lab], None]] = {
    "files": check_files,
    "bad": check_bad,
    "resume": check_resume,
    "follow": check_follow,
    "scan": check_scan,
    "lost": check_lost,
    "fence": check_fence,
    "sources": check_sources,
    "commands": check_commands,
    "cluster": check_cluster,
    "tls": check_tls,
    "snapshot": check_snapshot,
    "jobs": check_jobs,
    "cost": check_cost,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("servers", type=Path, nargs="+")
    parser.add_argument("--only", default=",".join(list(CHECKS)[:-2]), help="the checks to run")
    parser.add_argument("--keys", type=int, default=1_000_000, help="the keys of the check `cost`")
    arguments = parser.parse_args()
    if unknown := set(arguments.only.split(",")) - set(CHECKS):
        sys.exit(f"no such check: {', '.join(unknown)}")
    # A shell starts a background job with SIGINT ignored. The commands would inherit that, and miss their Ctrl-C.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    for redis, name in itertools.product(arguments.servers, arguments.only.split(",")):
        with tempfile.TemporaryDirectory() as home, contextlib.ExitStack() as stack:
            lab = Lab(arguments.binary.resolve(), redis.absolute(), Path(home), arguments.keys, stack)
            lab.form(partitions=256 if name == "cost" else 16)
            CHECKS[name](lab)
            print(f"ok: {name}, with {redis}", flush=True)
    if MISSED:
        sys.exit(f"above the limit: {'; '.join(MISSED)}")


if __name__ == "__main__":
    main()
