"""Servers of Redis and Valkey on the loopback interface."""

from __future__ import annotations

import contextlib
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path

from harness import PASSWORD, Client, Node, Process, wait


class RedisServer(Process):
    """A server without a password or automatic snapshots, in a directory of its own. Each start renews `client`."""

    def __init__(self, program: str | Path, port: int, options: Sequence[str], stack: contextlib.ExitStack) -> None:
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="redis-")))
        super().__init__(f"{program} on port {port}", self.directory / "log", stack)
        self.program = program
        self.port = port
        self.options = list(options)
        self.url = f"redis://127.0.0.1:{port}"
        version = subprocess.check_output([program, "--version"], text=True)
        self.is_valkey = version.startswith("Valkey")
        self.major = int(version.split("v=")[1].split(".")[0])

    def command(self) -> list[str]:
        place = ["--port", str(self.port), "--bind", "127.0.0.1", "--dir", str(self.directory)]
        return [str(self.program), *place, "--save", "", *self.options]

    def start(self) -> None:
        super().start()
        # Scenarios empty databases, so they must not reach another server that has this port.
        wait(f"{self.name} starts", lambda: self.says("Ready to accept connections"), pause_s=0.02)
        self.client = Client(self.port, login=())


def start_replica(program: str, port: int, master: Node, options: list[str], stack: contextlib.ExitStack) -> Client:
    link = ["--masterauth", PASSWORD, "--replicaof", "127.0.0.1", str(master.port)]
    replica = RedisServer(program, port, [*link, *options], stack)
    replica.start()
    wait("the link is up", lambda: replica.client.info("replication")["master_link_status"] == "up")
    return replica.client
