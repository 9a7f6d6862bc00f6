"""Nodes of `mydatastore start` on the loopback interface, and a Redis client that never repeats a command."""

from __future__ import annotations

import base64
import contextlib
import json
import os
import signal
import socket
import ssl
import subprocess
import sys
import threading
import time
import urllib.request
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Self

PASSWORD = "e2e-password"
PATIENCE_S = 60.0
#: How far the other ports of `start` are from its `--port`.
CLUSTER_OFFSET, HTTP_OFFSET, PEER_OFFSET = 7101 - 6379, 8101 - 6379, 9101 - 6379

Command = Sequence[str | int]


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


class Client:
    """A connection that is logged in, unless `login` is empty."""

    def __init__(
        self, port: int, login: Command = (PASSWORD,), tls: ssl.SSLContext | None = None, host: str = "127.0.0.1"
    ) -> None:
        self.socket = socket.create_connection((host, port), timeout=PATIENCE_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname="127.0.0.1")
        self.input = self.socket.makefile("rb")
        if login:
            self.pipeline([("AUTH", *login)])

    def pipeline(self, commands: Sequence[Command]) -> list[Any]:
        """The replies, with strings as text. The first error reply is raised."""
        self.send(commands)
        replies = [self.reply() for _ in commands]
        for command, reply in zip(commands, replies, strict=True):
            if isinstance(reply, ReplyError):
                raise ReplyError(f"{command[0]}: {reply}")
        return replies

    def send(self, commands: Sequence[Command]) -> None:
        parts = []
        for command in commands:
            words = [str(word).encode(errors="surrogateescape") for word in command]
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


class Node:
    """A node with a password. Every start uses the same command."""

    def __init__(self, binary: Path, home: Path, port: int, options: Sequence[str]) -> None:
        self.binary, self.port, self.options = binary, port, options
        self.directory, self.log = home / str(port), home / f"{port}.log"
        self.environment = {**os.environ, "MYDATASTORE_PASSWORD": PASSWORD}
        self.environment["MYDATASTORE_NODE"] = f"127.0.0.1:{port + HTTP_OFFSET}"
        self.process = self.spawn()

    def spawn(self) -> subprocess.Popen[bytes]:
        place = ["--bind", "127.0.0.1", "--port", str(self.port), "--dir", str(self.directory)]
        with self.log.open("ab") as log:
            command = [str(self.binary), "start", "--name", f"node-{self.port}", *place, *self.options]
            return subprocess.Popen(command, env=self.environment, stdout=log, stderr=log)

    def stop(self, how: signal.Signals = signal.SIGKILL) -> None:
        self.process.send_signal(how)
        self.process.wait(PATIENCE_S)

    def restart(self, how: signal.Signals) -> float:
        """Returns the seconds from the start of the new process to its first acknowledged write."""
        self.stop(how)
        began = time.monotonic()
        self.process = self.spawn()
        self.await_write()
        return time.monotonic() - began

    def await_write(self) -> None:
        def write() -> object:
            with contextlib.closing(Client(self.port)) as client:
                return client.pipeline([("SET", "e2e:up", 1)])

        wait(f"the node on port {self.port} takes a write", write, pause_s=0.01)

    def cli(self, *words: str) -> str:
        command = [str(self.binary), *words]
        ended = subprocess.run(command, env=self.environment, capture_output=True, text=True, check=False)
        if ended.returncode:
            sys.exit(f"FAILED: {' '.join(words)}: {ended.stdout}{ended.stderr}")
        return ended.stdout

    def get(self, path: str) -> Any:
        """A JSON document of the HTTP API."""
        login = base64.b64encode(f"default:{PASSWORD}".encode()).decode()
        url = f"http://127.0.0.1:{self.port + HTTP_OFFSET}{path}"
        request = urllib.request.Request(url, headers={"Authorization": f"Basic {login}"})
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=PATIENCE_S) as reply:
            return json.load(reply)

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
    first = Node(binary, home, first_port, options)
    stack.callback(first.stop)
    first.await_write()
    return grow(first, count, stack)


def grow(first: Node, count: int, stack: contextlib.ExitStack) -> list[Node]:
    """Lets nodes join a single one, until there are so many."""
    nodes = [first]
    for port in range(first.port + 1, first.port + count):
        token = first.cli("token", "--dir", str(first.directory)).strip()
        join = ["--join", f"127.0.0.1:{first.port + PEER_OFFSET}", "--token", token]
        nodes.append(Node(first.binary, first.directory.parent, port, [*first.options, *join]))
        stack.callback(nodes[-1].stop)
    if count >= 3:
        wait("three copies", lambda: f"{count} nodes, 3 copies" in first.log.read_text())
    for node in nodes:
        node.await_write()
    return nodes
