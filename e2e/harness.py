"""Nodes and clusters on the loopback interface, and a Redis client that never repeats a command."""

from __future__ import annotations

import base64
import contextlib
import itertools
import json
import os
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, Self

PASSWORD = "e2e-password"
PATIENCE_S = 60.0
#: How long nodes may take to serve after a start, or to agree on a feature level.
SETTLE_S = 30.0
#: Members repeat their offer of a level every five seconds: after this long it would have risen.
OFFER_S = 6.0
#: How far the other ports of a node are from its single-Redis port, as `start` places them.
CLUSTER_OFFSET, HTTP_OFFSET, PEER_OFFSET = 7101 - 6379, 8101 - 6379, 9101 - 6379

Word = str | bytes | float
Command = Sequence[Word]


class ReplyError(Exception):
    """An error reply."""


def wait(what: str, holds: Callable[[], object], pause_s: float = 0.1, patience_s: float = PATIENCE_S) -> None:
    """Polls until a condition holds. A node that does not answer yet counts as "no"."""
    deadline, last_error = time.monotonic() + patience_s, ""
    while time.monotonic() < deadline:
        try:
            if holds():
                return
        except (OSError, ReplyError) as error:
            last_error = f" ({error})"
        time.sleep(pause_s)
    sys.exit(f"FAILED: not within {patience_s:.0f} s: {what}{last_error}")


def batches(commands: Iterable[Command], size: int) -> Iterator[list[Command]]:
    rest = iter(commands)
    while batch := list(itertools.islice(rest, size)):
        yield batch


def fetch(
    request: str | urllib.request.Request, tls: ssl.SSLContext | None = None, timeout_s: float = PATIENCE_S
) -> bytes:
    """The body of an HTTP reply. No proxy is used."""
    handlers = [urllib.request.HTTPSHandler(context=tls)] if tls else []
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), *handlers)
    with opener.open(request, timeout=timeout_s) as reply:
        return bytes(reply.read())


class Client:
    """A connection that is logged in, unless `login` is empty. Strings in replies are text."""

    def __init__(
        self,
        port: int,
        login: Command = (PASSWORD,),
        tls: ssl.SSLContext | None = None,
        host: str = "127.0.0.1",
        timeout_s: float = PATIENCE_S,
    ) -> None:
        self.socket = socket.create_connection((host, port), timeout=timeout_s)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname="127.0.0.1")
        self.input = self.socket.makefile("rb")
        if login:
            self.call("AUTH", *login)

    def call(self, *words: Word) -> Any:
        """The reply. An error reply is raised."""
        self.send([words])
        reply = self.reply()
        if isinstance(reply, ReplyError):
            raise reply
        return reply

    def error_of(self, *words: Word) -> str:
        """The error reply, or an empty string if the command succeeds."""
        try:
            self.call(*words)
        except ReplyError as error:
            return str(error)
        return ""

    def info(self, section: str) -> dict[str, str]:
        return dict(line.split(":", 1) for line in self.call("INFO", section).split() if ":" in line)

    def pipeline(self, commands: Sequence[Command]) -> list[Any]:
        """The replies. After all have been read, the first error reply is raised."""
        self.send(commands)
        replies = [self.reply() for _ in commands]
        for command, reply in zip(commands, replies, strict=True):
            if isinstance(reply, ReplyError):
                raise ReplyError(f"{command[0]!s}: {reply}")
        return replies

    def in_batches(self, commands: Iterable[Command]) -> list[Any]:
        """The replies to any number of commands, which are sent in pipelines of 1,000."""
        return [reply for batch in batches(commands, size=1000) for reply in self.pipeline(batch)]

    def send(self, commands: Sequence[Command]) -> None:
        parts = []
        for command in commands:
            words = [it if isinstance(it, bytes) else str(it).encode(errors="surrogateescape") for it in command]
            parts += [b"*%d\r\n" % len(words), *(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)]
        self.socket.sendall(b"".join(parts))

    def reply(self) -> Any:
        line = self.input.readline().decode(errors="replace")
        if not line.endswith("\r\n"):
            raise ConnectionError("the node has closed the connection")
        kind, rest = line[0], line[1:-2]
        if kind in "$*" and rest == "-1":
            return None
        if kind == "$":
            return self.input.read(int(rest) + 2)[:-2].decode(errors="surrogateescape")
        if kind == "*":
            return [self.reply() for _ in range(int(rest))]
        return ReplyError(rest) if kind == "-" else int(rest) if kind == ":" else rest

    def close(self) -> None:
        self.input.close()
        self.socket.close()


class Process:
    """A program that can be started again and again, and appends to one log. Closing the stack ends it."""

    ends_with = signal.SIGKILL

    def __init__(self, name: str, log: Path, stack: contextlib.ExitStack | None) -> None:
        self.name = name
        self.log = log
        self.environment = dict(os.environ)
        self.starts: list[subprocess.Popen[bytes]] = []
        self.earlier_log_bytes = 0
        if stack is not None:
            stack.callback(self.end)

    def command(self) -> list[str]:
        raise NotImplementedError

    @property
    def process(self) -> subprocess.Popen[bytes]:
        return self.starts[-1]

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.earlier_log_bytes = log.tell()
            self.starts.append(subprocess.Popen(self.command(), env=self.environment, stdout=log, stderr=log))

    def stop(self, how: signal.Signals = signal.SIGKILL) -> None:
        self.process.send_signal(how)
        self.process.wait(PATIENCE_S)

    def shut_down(self) -> None:
        """Stops it as an administrator does. Its exit code must be 0."""
        self.stop(signal.SIGTERM)
        if self.process.returncode:
            self.fail()

    def end(self) -> None:
        if self.starts:
            self.stop(self.ends_with)

    def fail(self) -> None:
        sys.exit(f"FAILED: {self.name} has ended with code {self.process.returncode}:\n{self.log.read_text()[-2000:]}")

    def check_running(self) -> None:
        if self.process.poll() is not None:
            self.fail()

    def says(self, words: str) -> bool:
        """Whether it has logged the words since its last start. It must still be running."""
        self.check_running()
        return words.encode() in self.log.read_bytes()[self.earlier_log_bytes :]


class Node(Process):
    """A node of `mydatastore start`. Each start uses the present `binary` and `options`."""

    def __init__(
        self,
        binary: Path,
        home: Path,
        port: int,
        options: Sequence[str],
        stack: contextlib.ExitStack | None = None,
        *,
        password: str | None = PASSWORD,
        host: str = "127.0.0.1",
        start_now: bool = True,
    ) -> None:
        super().__init__(f"node-{port}", home / f"{port}.log", stack)
        self.binary = binary
        self.options = list(options)
        self.directory = home / str(port)
        self.host = host
        self.port = port
        self.cluster_port = port + CLUSTER_OFFSET
        self.http_address = f"{host}:{port + HTTP_OFFSET}"
        self.peer_address = f"{host}:{port + PEER_OFFSET}"
        self.subcommand = ["start", "--bind", host, "--port", str(port), "--dir", str(self.directory)]
        #: A command that runs the node's, for example in a namespace.
        self.wrapper: list[str] = []
        #: How `connect` and `fetch` reach it.
        self.password = password
        self.redis_tls: ssl.SSLContext | None = None
        self.http_tls: ssl.SSLContext | None = None
        self.environment["MYDATASTORE_NODE"] = self.http_address
        if password:
            self.environment["MYDATASTORE_PASSWORD"] = password
        if start_now:
            self.start()

    def command(self) -> list[str]:
        return [*self.wrapper, str(self.binary), *self.subcommand, "--name", self.name, *self.options]

    def certificate_options(self, certs: Path) -> list[str]:
        """The options that name its files in a directory of `mydatastore cert`."""
        files = {"tls-cert": f"{self.name}.crt", "tls-key": f"{self.name}.key", "tls-ca": "ca.crt"}
        return [f"--{option}-file={certs / name}" for option, name in {**files, "gossip-key": "gossip.key"}.items()]

    def connect(self, port: int, timeout_s: float = PATIENCE_S) -> Client:
        """A client of `self.port` or `self.cluster_port`."""
        login = [self.password] if self.password else []
        return Client(port, login, tls=self.redis_tls, host=self.host, timeout_s=timeout_s)

    def restart(self, how: signal.Signals) -> float:
        """Returns the seconds from the start of the new process to its first acknowledged write."""
        self.stop(how)
        began = time.monotonic()
        self.start()
        self.await_write()
        return time.monotonic() - began

    def await_write(self) -> None:
        def write() -> object:
            with contextlib.closing(self.connect(self.port)) as client:
                return client.call("SET", "e2e:up", 1)

        wait(f"the node on port {self.port} takes a write", write, pause_s=0.01)

    def run(self, *words: str, timeout_s: float | None = None) -> subprocess.CompletedProcess[str]:
        """Runs a command of the command line against it. The command may fail."""
        command = [str(self.binary), *words]
        return subprocess.run(command, env=self.environment, capture_output=True, text=True, timeout=timeout_s)

    def cli(self, *words: str) -> str:
        """The output of a command that must succeed."""
        ended = self.run(*words)
        if ended.returncode:
            sys.exit(f"FAILED: {' '.join(words)}: {ended.stdout}{ended.stderr}")
        return ended.stdout

    def fetch(self, path: str, body: bytes | None = None) -> bytes:
        request = urllib.request.Request(f"{'https' if self.http_tls else 'http'}://{self.http_address}{path}", body)
        if self.password:
            login = base64.b64encode(f"default:{self.password}".encode()).decode()
            request.add_header("Authorization", f"Basic {login}")
        return fetch(request, tls=self.http_tls)

    def get(self, path: str) -> Any:
        """A JSON document of the HTTP API."""
        return json.loads(self.fetch(path))

    def is_ready(self) -> bool:
        try:
            self.fetch("/ready")
        except OSError:
            return False
        return True

    def metrics(self) -> dict[str, float]:
        """By their names without `mydatastore_` and `_total`."""
        return dict(self.get("/v1/status")["numbers"])

    def cpu_s(self) -> float:
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def memory_bytes(self) -> int:
        """The resident memory, without the pages of the binary."""
        lines = Path(f"/proc/{self.process.pid}/status").read_text().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith("RssAnon")) * 1024

    def descriptors(self) -> int:
        return len(os.listdir(f"/proc/{self.process.pid}/fd"))

    def file_sizes(self, without_epochs: range = range(0)) -> list[int]:
        """The bytes that each file of the data directory takes on the disk, except the index of these epochs."""
        sizes = []
        for folder, _, names in os.walk(self.directory):
            for name in names:
                if name.endswith(".run") and int(name.partition("-")[0]) in without_epochs:
                    continue
                with contextlib.suppress(FileNotFoundError):
                    sizes.append(Path(folder, name).stat().st_blocks * 512)
        return sizes


class LabProcess(Process):
    """A `mydatastore lab` that is ready. It starts its nodes itself, and stops them at SIGTERM."""

    ends_with = signal.SIGTERM

    def __init__(self, binary: Path, home: Path, port_offset: int, stack: contextlib.ExitStack) -> None:
        super().__init__("the lab", home / "lab.log", stack)
        self.binary = binary.absolute()
        self.directory = home / "lab"
        self.port_offset = port_offset
        self.start()
        wait("the lab is ready", lambda: self.says("ready:"))

    def command(self) -> list[str]:
        return [str(self.binary), "lab", "--dir", str(self.directory), "--port-offset", str(self.port_offset)]

    def act(self, *words: str) -> None:
        subprocess.run([self.binary, "lab", *words, "--dir", self.directory], check=True, stdout=subprocess.DEVNULL)


def space_by_folder(directory: Path) -> Counter[str]:
    """The allocated bytes under each folder of a directory. Its own files count as `.`."""
    sizes: Counter[str] = Counter()
    for folder, _, names in os.walk(directory):
        top = os.path.relpath(folder, directory).partition(os.sep)[0]
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                sizes[top] += os.stat(f"{folder}/{name}").st_blocks * 512
    return sizes


class SpaceWatch:
    """Measures a directory five times a second during a `with` block."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.latest = space_by_folder(directory)
        self.peak = self.latest
        self.is_over = threading.Event()
        self.thread = threading.Thread(target=self.run)

    def __enter__(self) -> Self:
        self.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.is_over.set()
        self.thread.join()
        self.sample()

    def run(self) -> None:
        while not self.is_over.wait(0.2):
            self.sample()

    def sample(self) -> None:
        self.latest = space_by_folder(self.directory)
        self.peak = max(self.peak, self.latest, key=Counter.total)


def start_cluster(
    binary: Path, home: Path, first_port: int, count: int, options: Sequence[str], stack: contextlib.ExitStack
) -> list[Node]:
    """Starts one node and lets the others join it. Closing the stack kills them."""
    first = Node(binary, home, first_port, options, stack)
    first.await_write()
    return grow(first, count, stack)


def grow(first: Node, count: int, stack: contextlib.ExitStack) -> list[Node]:
    """Lets nodes join a single one, until there are so many."""
    nodes = [first]
    for port in range(first.port + 1, first.port + count):
        token = first.cli("token", "--dir", str(first.directory)).strip()
        join = ["--join", first.peer_address, "--token", token]
        nodes.append(Node(first.binary, first.directory.parent, port, [*first.options, *join], stack))
    if count >= 3:
        wait("three copies", lambda: f"{count} nodes, 3 copies" in first.log.read_text())
    for node in nodes:
        node.await_write()
    return nodes


def seeded_nodes(
    binary: Path, home: Path, first_port: int, count: int, stack: contextlib.ExitStack, *, has_databases: bool = True
) -> list[Node]:
    """Nodes of `mydatastore serve` that have each other as seeds, and no password. They are not started yet."""
    ports = range(first_port, first_port + count)
    nodes = [Node(binary, home, port, [], stack, password=None, start_now=False) for port in ports]
    for node in nodes:
        seeds = ",".join(other.peer_address for other in nodes if other is not node)
        node.subcommand = ["serve", "--data-dir", str(node.directory), "--seeds", seeds]
        node.subcommand += ["--http-listen", node.http_address, "--peer-listen", node.peer_address]
        node.subcommand += ["--resp-listen", f"127.0.0.1:{node.cluster_port}"]
        if has_databases:
            node.subcommand += ["--single-listen", f"127.0.0.1:{node.port}"]
    return nodes


def init_cluster(nodes: list[Node], *options: str) -> None:
    """Starts seeded nodes, and makes them a cluster with these options of `init`."""
    for node in nodes:
        node.start()
    nodes[0].cli("init", "--nodes", str(len(nodes)), "--wait-s", "30", *options)
    await_settled("all nodes serve", nodes)


def await_settled(what: str, nodes: list[Node], patience_s: float = SETTLE_S) -> None:
    """Waits until all nodes serve, and none keeps writes for another one."""

    def is_settled() -> bool:
        return all(node.is_ready() and node.metrics()["hints_pending"] == 0 for node in nodes)

    wait(what, is_settled, patience_s=patience_s)


def feature_levels(nodes: list[Node]) -> set[int]:
    return {int(node.metrics()["feature_level"]) for node in nodes}


def init_and_get_level(nodes: list[Node]) -> int:
    """Makes seeded nodes a cluster, and returns the feature level that they agree on."""
    init_cluster(nodes)
    time.sleep(OFFER_S)
    (level,) = feature_levels(nodes)
    return level


def newest_level(binary: Path, first_port: int) -> int:
    """The feature level of a new cluster of this binary."""
    with tempfile.TemporaryDirectory() as home, contextlib.ExitStack() as stack:
        nodes = seeded_nodes(binary, Path(home), first_port, count=3, stack=stack, has_databases=False)
        level = init_and_get_level(nodes)
        for node in nodes:
            node.shut_down()
        return level
