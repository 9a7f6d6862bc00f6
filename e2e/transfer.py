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
import itertools
import json
import os
import random
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

import upgrade
from upgrade import FIRST_PORT, NODES, AnsweredError, settled, wait_for

Command = tuple[object, ...]

FAR_MS = 4_102_444_800_000
LIBRARY = "#!lua name=greetings\nredis.register_function('hello', function() return 'hello' end)"
QUEUES = Path(__file__).resolve().parent / "clients" / "queues"
PORTS = itertools.count(FIRST_PORT + 100)
PATIENCE_S = 120.0
MISSED: list[str] = []


def report(name: str, figure: float, limit: float) -> None:
    print(f"{name}: {figure:.2f}, {'within' if figure <= limit else 'ABOVE'} the limit of {limit}")
    MISSED.extend([name] * (figure > limit))


class Client:
    """A connection that pipelines, and takes any bytes."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=PATIENCE_S)
        self.input = self.socket.makefile("rb")

    def reply(self) -> Any:
        line = self.input.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionError("closed")
        kind, rest = line[:1], line[1:-2].decode()
        if kind == b"-":
            raise AnsweredError(rest)
        if kind == b"+":
            return rest
        if kind == b":" or rest == "-1":
            return int(rest) if kind == b":" else None
        if kind == b"$":
            return self.input.read(int(rest) + 2)[:-2].decode("latin-1")
        return [self.reply() for _ in range(int(rest))]

    def pipeline(self, commands: Iterable[Command]) -> list[Any]:
        replies: list[Any] = []
        rest = iter(commands)
        while batch := list(itertools.islice(rest, 1000)):
            parts = []
            for command in batch:
                words = [word if isinstance(word, bytes) else str(word).encode() for word in command]
                parts += [b"*%d\r\n" % len(words), *(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)]
            self.socket.sendall(b"".join(parts))
            replies += [self.reply() for _ in batch]
        return replies

    def call(self, *words: object) -> Any:
        return self.pipeline([words])[0]

    def error_of(self, *words: object) -> str:
        try:
            self.call(*words)
        except AnsweredError as error:
            return str(error)
        return ""


class Node(upgrade.Node):
    def arguments(self) -> list[str]:
        return ["--single-listen", f"127.0.0.1:{self.resp_port + 30}"]


class Server:
    """A Redis or Valkey in a directory of its own."""

    def __init__(self, binary: Path, home: Path, *options: str, dump: Path | None = None) -> None:
        self.port = next(PORTS)
        self.url = f"redis://127.0.0.1:{self.port}"
        self.home = home / f"server-{self.port}"
        self.home.mkdir()
        if dump is not None:
            dump.rename(self.home / "dump.rdb")
        version = subprocess.check_output([binary, "--version"], text=True)
        self.is_valkey = version.startswith("Valkey")
        self.major = int(version.split("v=")[1].split(".")[0])
        command = [str(binary), "--port", str(self.port), "--bind", "127.0.0.1", "--dir", str(self.home)]
        command += ["--save", "", "--logfile", "log", "--repl-diskless-sync-delay", "0", *options]
        self.process = subprocess.Popen(command + ["--enable-debug-command", "yes"] * (self.major >= 7))
        wait_for(f"{binary} serves", self.connect)

    def connect(self) -> bool:
        assert self.process.poll() is None, (self.home / "log").read_text()
        with contextlib.suppress(OSError):
            self.client = Client(self.port)
            return not self.client.error_of("PING")
        return False


class Lab:
    """The nodes, and the processes of one check."""

    def __init__(self, binary: Path, home: Path) -> None:
        self.binary, self.home = binary, home
        self.nodes = [Node(number, home) for number in range(NODES)]
        self.redis = Path()
        self.keys = 0
        self.started: list[subprocess.Popen[Any]] = []

    def form(self, partitions: int) -> None:
        for node in self.nodes:
            node.start(self.binary)
        init = [str(self.binary), "init", "--nodes", str(NODES), "--partitions", str(partitions), "--wait-s", "30"]
        subprocess.run([*init, "--node", f"127.0.0.1:{self.nodes[0].http_port}"], check=True, capture_output=True)
        wait_for("all nodes serve", lambda: settled(list(self.nodes)))
        wait_for("the level is in force", lambda: all(it.metric("mydatastore_feature_level") for it in self.nodes))

    def command(self, *words: object) -> list[str]:
        nodes = ",".join(f"127.0.0.1:{node.http_port}" for node in self.nodes)
        return [str(self.binary), *map(str, words), "--node", nodes]

    def run(self, *words: object, codes: tuple[int, ...] = (0,)) -> str:
        done = subprocess.run(self.command(*words), cwd=self.home, capture_output=True, text=True, timeout=600)
        assert done.returncode in codes, f"{words} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
        return done.stdout if "--json" in words else done.stdout + done.stderr

    def start(self, *words: object) -> subprocess.Popen[bytes]:
        with open(self.home / "import.log", "ab") as log:
            self.started.append(subprocess.Popen(self.command(*words), cwd=self.home, stdout=log, stderr=log))
        return self.started[-1]

    def server(self, *options: str, dump: Path | None = None) -> Server:
        server = Server(self.redis, self.home, *options, dump=dump)
        self.started.append(server.process)
        return server

    def client(self, database: int = 0) -> Client:
        client = Client(self.nodes[0].resp_port + 30)
        client.call("SELECT", database)
        return client

    def stage(self) -> str | None:
        load = json.loads(self.nodes[0].fetch("/v1/load"))["load"]
        return json.loads(load["note"])["stage"] if load else None

    def follow(self, server: Server, *options: object) -> subprocess.Popen[bytes]:
        before = self.nodes[0].fetch("/v1/load") if "--scan" in options else None
        follower = self.start("import", server.url, "--follow", *options)

        def is_following() -> bool:
            assert follower.poll() is None, (self.home / "import.log").read_text()
            # A command with --scan begins with a pass, also where another one has followed.
            return self.nodes[0].fetch("/v1/load") != before and self.stage() == "following"

        wait_for("the import follows", is_following, PATIENCE_S)
        return follower

    def verify(self, server: Server, *options: object) -> int:
        report = json.loads(self.run("import", "verify", server.url, "--json", *options))
        assert report["equal"] > 0 and not report["left_out"]["count"], report
        return int(report["equal"])

    def clean_up(self) -> None:
        while self.started:
            self.started[-1].kill()
            self.started.pop().wait()


def fill(server: Server, length: int, string_mib: int, *, fields_expire: bool = True) -> None:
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
    server.client.pipeline([*commands, ("SELECT", 15), ("SET", "key:1", "other"), ("SELECT", 0)])


def check_files(lab: Lab) -> None:
    source = lab.server("--appendonly", "yes")
    fill(source, 3000, 17)
    source.client.call("SAVE")
    print(lab.run("import", source.home / "dump.rdb", "--replace").strip())
    count, digest = lab.verify(source), source.client.call("DEBUG", "DIGEST")
    assert count == source.client.call("DBSIZE") + 1
    assert source.major < 7 or lab.client().call("FCALL", "hello", 0) == "hello"
    lab.run("export", "out.jsonl", "--replace")
    lab.run("import", "out.jsonl", "--replace")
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
    aof = source.home / ("appendonlydir" if source.major >= 7 else "appendonly.aof")
    print(lab.run("import", aof, "--replace").strip())
    lab.verify(source)


def check_bad(lab: Lab) -> None:
    source = lab.server("--databases", "17")
    source.client.pipeline([("SET", "a", 1), ("SELECT", 16), ("SET", "b", 1), ("SAVE",)])
    dump, cut = source.home / "dump.rdb", lab.home / "cut.rdb"
    cut.write_bytes(dump.read_bytes()[:-12])
    lab.client().call("SET", "old", 1)
    assert "cut.rdb: at byte" in lab.run("import", cut, "--replace", codes=(2,))
    assert "--skip databases" in lab.run("import", dump, "--check", codes=(1,))
    assert "key `b` of database 16" in lab.run("import", dump, "--replace", codes=(2,))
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
    source.client.pipeline(("RPUSH", f"list:{n % 7}", f"{n:0100}") for n in range(60_000))
    lab.run("import", source.url, "--check")

    def batches() -> float:
        lines = lab.nodes[0].fetch("/metrics").splitlines()
        return sum(float(line.rsplit(" ", 1)[1]) for line in lines if "/v1/load/batches" in line)

    for victim in (None, lab.nodes[1]):
        before, command = batches(), lab.start("import", source.url)
        wait_for("some batches are loaded", lambda: batches() >= before + 2, PATIENCE_S)  # noqa: B023
        if victim is None:
            command.kill()
            command.wait()
            assert lab.client().error_of("LLEN", "list:0").startswith("LOADING")
            continue
        assert victim.process is not None
        victim.process.kill()
        victim.process.wait()
        assert command.wait(PATIENCE_S) == 0, (lab.home / "import.log").read_text()
        victim.start(lab.binary)
    assert "resuming" in (lab.home / "import.log").read_text()
    assert lab.verify(source) == 7
    wait_for("the node is back", lambda: settled(list(lab.nodes)), PATIENCE_S)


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
        client, draw = Client(port), random.Random(2)
        try:
            while True:
                write_some(client, draw, 3, has_databases=has_databases)
                time.sleep(0.1)
        except (AnsweredError, OSError) as error:
            ends.append(error)

    writer = threading.Thread(target=write, daemon=True)
    writer.start()
    yield
    writer.join(PATIENCE_S)
    assert "NOREPLICAS" in str(ends), ends


def syncs(server: Server) -> tuple[int, int]:
    """The full syncs that it has served, and the partial ones."""
    stats = dict(line.split(":") for line in server.client.call("INFO", "stats").split() if ":" in line)
    return int(stats["sync_full"]), int(stats["sync_partial_ok"])


def check_follow(lab: Lab) -> None:
    source = lab.server()
    fill(source, 300, 1)
    with writing(source.port, has_databases=True):
        follower = lab.follow(source, "--replace")
        source.client.call("CLIENT", "KILL", "TYPE", "replica")
        wait_for("the link is back", lambda: syncs(source) == (1, 1))
        follower.kill()
        follower.wait()
        follower = lab.follow(source)
        wait_for("the stream continues", lambda: syncs(source) == (1, 2))
        print(lab.run("import", "verify", source.url, codes=(0, 3)).strip())
        follower.kill()
        follower.wait()
        source.client.pipeline([("DEL", "key:1"), ("SET", "overruns the backlog", "x" * (12 << 20))])
        source.client.pipeline([("DEL", "overruns the backlog")] + [("SET", "filler", "x" * 9000)] * 2000)
        lab.start("import", source.url, "--follow")
        wait_for("the import starts over", lambda: syncs(source)[0] >= 3 and lab.stage() == "following", PATIENCE_S)
        source.client.call("SET", "large", "y" * (9 << 20))
        assert "is still being written" in lab.run("import", "finish", source.url, codes=(2,))
        print(lab.run("import", "finish", source.url, "--fence").strip())
    assert lab.started[-1].wait(PATIENCE_S) == 0
    lab.verify(source)


def check_scan(lab: Lab) -> None:
    source = lab.server()
    fill(source, 300, 1)
    source.client.call("ACL", "SETUSER", "ann", "on", ">s@cret", "~*", "&*", "+@all", "-psync", "-sync", "-replconf")
    source.url = source.url.replace("//", "//ann:s%40cret@")
    refusal = lab.run("import", source.url, "--replace", codes=(2,))
    assert "--scan" in refusal and "cret" not in refusal
    print(lab.run("import", source.url, "--replace", "--scan").strip())
    lab.verify(source)

    assert "add the flags EA" in lab.run("import", source.url, "--follow", "--scan", "--replace", codes=(2,))
    source.client.call("CONFIG", "SET", "notify-keyspace-events", "EA")

    def has(key: str) -> bool:
        """Looks without `import verify`, which would have the key read again."""
        load = json.loads(lab.nodes[0].fetch("/v1/load"))["load"]["id"]
        url = f"http://127.0.0.1:{lab.nodes[0].http_port}/v1/records/scan?load={load}&partition="
        return any(key.encode() in urllib.request.urlopen(f"{url}{n}", b"").read() for n in range(16))

    source.client.pipeline([("SELECT", 9), ("SET", "first marked key", 1), ("SELECT", 0)])
    with writing(source.port, has_databases=True):
        follower = lab.follow(source, "--scan", "--replace")
        other = Client(source.port)
        other.pipeline([("SELECT", 9), ("SET", "second marked key", 1)])
        wait_for("a notified key is loaded", lambda: has("second marked key"))
        other.pipeline([("MULTI",), ("CLIENT", "KILL", "USER", "ann"), ("DEL", "first marked key"), ("EXEC",)])
        wait_for("a pass finds the deletion", lambda: not has("first marked key"), PATIENCE_S)
        follower.kill()
        follower.wait()
        other.call("DEL", "second marked key")
        follower = lab.follow(source, "--scan")
        assert not has("second marked key")
        # These send no keyspace notification.
        source.client.pipeline([("SWAPDB", 15, 14), ("XCLAIM", "long:stream", "g", "c", 0, "2-1", "RETRYCOUNT", 7)])
        assert "is still being written" in lab.run("import", "finish", source.url, codes=(2,))
        print(lab.run("import", "finish", source.url, "--fence").strip())
    assert follower.wait(PATIENCE_S) == 0
    assert lab.client().call("XPENDING", "long:stream", "g", "2-1", "2-1", 1)[0][3] == 7
    lab.verify(source)
    assert syncs(source) == (0, 0)


def check_cluster(lab: Lab) -> None:
    masters = [lab.server("--cluster-enabled", "yes") for _ in range(3)]
    for number, master in enumerate(masters):
        master.client.call("CLUSTER", "ADDSLOTS", *range(16384 * number // 3, 16384 * (number + 1) // 3))
        master.client.call("CLUSTER", "MEET", "127.0.0.1", masters[0].port)
    wait_for("the cluster has formed", lambda: all("state:ok" in it.client.call("CLUSTER", "INFO") for it in masters))
    for master, n in itertools.product(masters, range(600)):
        master.client.error_of("RPUSH", f"key:{n}", n)
    lab.run("import", masters[1].url, "--db", 2, "--replace")
    assert lab.verify(masters[0], "--db", 2) == 600
    # The tag `{a}` is in the last master's slots.
    with writing(masters[2].port, has_databases=False):
        lab.follow(masters[0], "--db", "cluster", "--replace")
        masters[1].client.call("FLUSHALL")
        print(lab.run("import", "finish", masters[0].url, "--fence", "--verify").strip())
    assert 380 < lab.verify(masters[0], "--db", "cluster") < 480
    for master in masters:
        master.client.call("CONFIG", "SET", "min-replicas-to-write", 0)
        master.client.call("CONFIG", "SET", "notify-keyspace-events", "KA")
    lab.follow(masters[0], "--db", "cluster", "--replace", "--scan")
    masters[0].client.call("FLUSHALL")
    print(lab.run("import", "finish", masters[0].url).strip())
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

    def server() -> Server:
        port = next(PORTS)
        files = ("--tls-cert-file", "../own.crt", "--tls-key-file", "../own.key", "--tls-ca-cert-file", "../ca.crt")
        started = lab.server("--tls-port", str(port), *files)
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
    source, port, accounts = lab.server(), lab.nodes[0].resp_port + 30, 2000
    # `--rdb` writes fields that expire in Redis' format.
    fill(source, 1000, 2, fields_expire=not source.is_valkey)
    lab.run("import", source.url)

    def cli(*words: object) -> subprocess.CompletedProcess[str]:
        command = [lab.redis.with_name(lab.redis.name.replace("server", "cli")), "-p", port, *words]
        return subprocess.run([*map(str, command)], cwd=lab.home, capture_output=True, text=True, timeout=PATIENCE_S)

    def loaded(*words: object) -> Server:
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
    bank.pipeline(("SET", f"account:{n:04}:{'x' * 1000}", 100) for n in range(accounts))
    bank.pipeline(("RPUSH", "jobs:a", f"{n:0100}") for n in range(accounts))

    def transfer() -> None:
        while not is_over.wait(0.005):
            one, other = (f"account:{random.randrange(accounts):04}:{'x' * 1000}" for _ in range(2))
            move = ("LMOVE", "jobs:a", "jobs:z", "LEFT", "RIGHT")
            bank.pipeline([("MULTI",), ("DECR", one), ("INCR", other), move, ("EXEC",)])
            next(transfers)

    def exported() -> Server:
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
        command = [*programs[name], role, str(switch.port), f"{source.home}/{name}"]
        # A worker logs each job, and would block on a pipe that nobody reads.
        pipe = subprocess.PIPE if role == "push" else subprocess.DEVNULL
        process = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL, text=True)
        lab.started.append(process)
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
        wait_for("jobs are pushed", lambda: all(len(pushed[name]) >= wanted[name] for name in programs), PATIENCE_S)

    def done(name: str) -> collections.Counter[int]:
        return collections.Counter(map(int, (source.home / name).read_text().split()))

    pushers = [threading.Thread(target=push, args=(name,), daemon=True) for name in programs]
    for pusher in pushers:
        pusher.start()
    # The snapshot has waiting jobs, and the stream has their completion.
    push_more()
    lab.follow(source, "--replace")
    for name in programs:
        start(name, "work")
    push_more()
    push_more()
    print(lab.run("import", "verify", source.url, codes=(0, 3)).strip())
    switch.is_open.clear()
    held = time.monotonic()
    print(lab.run("import", "finish", source.url, "--fence", "--verify").strip())
    switch.target = lab.nodes[0].resp_port + 30
    switch.is_open.set()
    report("seconds for which clients were held", time.monotonic() - held, 2)
    source.client.call("CLIENT", "KILL", "TYPE", "normal")
    push_more()
    is_over.set()
    for pusher in pushers:
        pusher.join()
    wait_for("all jobs have run", lambda: all(set(pushed[name]) <= set(done(name)) for name in programs), PATIENCE_S)
    for name in programs:
        assert max(done(name).values()) == 1, done(name).most_common(5)
        print(f"{name}: {len(pushed[name])} jobs ran once each")
        report(f"{name}, seconds of the longest push", longest_s[name], 2)
    lab.clean_up()
    back = lab.server()
    lab.run("export", back.url)
    print(f"exported back: {lab.verify(back)} keys are equal")


def check_cost(lab: Lab) -> None:
    def nodes_cpu_s() -> float:
        paths = [Path(f"/proc/{node.process.pid}/stat") for node in lab.nodes if node.process]
        return sum(sum(map(int, path.read_text().split()[13:15])) for path in paths) / os.sysconf("SC_CLK_TCK")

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
        client.pipeline(sets("set", 0, lab.keys))
        us = 1e6 * (nodes_cpu_s() - before) / lab.keys
        print(f"pipelined SET {name}, {lab.keys} keys: nodes {us:.1f} us/key")
        return us

    source, cluster_port, sizes = lab.server(), Client(lab.nodes[0].resp_port), []
    dump = source.home / "dump.rdb"
    for database, first, count in ((7, 0, lab.keys // 10), (8, lab.keys // 10, lab.keys)):
        source.client.pipeline([*sets("key", first, count), ("SAVE",)])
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
    parser.add_argument("--only", default="files,bad,resume,follow,scan,cluster,tls,snapshot", help="the checks to run")
    parser.add_argument("--keys", type=int, default=1_000_000, help="the keys of the check `cost`")
    arguments = parser.parse_args()
    if unknown := set(arguments.only.split(",")) - set(CHECKS):
        sys.exit(f"no such check: {', '.join(unknown)}")
    for redis, name in itertools.product(arguments.servers, arguments.only.split(",")):
        with tempfile.TemporaryDirectory() as home:
            lab = Lab(arguments.binary.resolve(), Path(home))
            lab.redis, lab.keys = redis.absolute(), arguments.keys
            try:
                lab.form(256 if name == "cost" else 16)
                CHECKS[name](lab)
                print(f"ok: {name}, with {redis}", flush=True)
            finally:
                lab.started += [node.process for node in lab.nodes if node.process]
                lab.clean_up()
    if MISSED:
        sys.exit(f"above the limit: {'; '.join(MISSED)}")


if __name__ == "__main__":
    main()
