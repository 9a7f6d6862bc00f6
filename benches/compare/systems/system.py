"""What the benchmark asks of a system."""

import contextlib
import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

from compare import resp
from compare.resp import Driven
from compare.workloads import KEY_BYTES, KEYS, VALUE_BYTES, Plain
from measure import generator, processes
from measure.generator import Failed

REPLICAS = 3
WAIT_S_MAX = 120


@dataclass(frozen=True)
class Setup:
    """How a system is started."""

    #: The path of each installed program. A server is named by `System.program`.
    programs: dict[str, str]
    port_offset: int
    #: Where the data goes. None is the directory for temporary files.
    parent: str | None = None
    keys: int = KEYS
    memory_mib: int | None = None
    io_threads: int | None = None
    #: Whether Valkey rewrites its log when that has grown.
    rewrites_log: bool = True
    #: The directory of the files with which MyDataStore accepts TLS.
    certificates: Path | None = None


@dataclass(frozen=True)
class Ports:
    """All ways to reach a system. What it lacks is None."""

    database: int
    cluster: int | None = None
    http: int | None = None
    #: The certificate of the CA, if the port of the databases also accepts TLS.
    authority: Path | None = None
    has_search: bool = False
    #: The program of its client for the command line.
    command_line: str | None = None


class System:
    """Servers on this machine, usually three. `with` starts them, and always ends them and removes their data."""

    #: The key in the results and in `--systems`.
    name = ""
    program = ""
    #: What follows the product's name in the head of its column.
    variant = ""
    write_promise = ""
    read_promise = ""
    has_weak_reads = False
    #: A command that follows each batch of writes.
    wait = ""
    #: Matches the names of the threads that flush and compact.
    compaction_threads = ""

    def __init__(self, setup: Setup) -> None:
        self.setup, self.binary = setup, setup.programs[self.program]
        self.servers: list[subprocess.Popen[bytes]] = []

    def __enter__(self) -> Self:
        self.directory = Path(tempfile.mkdtemp(prefix=f"mds-compare-{self.name}-", dir=self.setup.parent))
        try:
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        try:
            self.stop()
        finally:
            shutil.rmtree(self.directory, ignore_errors=True)

    def product(self) -> tuple[str, str]:
        """The name and the version of the server."""
        raise NotImplementedError

    def start(self) -> None:
        """Starts all replicas, and returns when they serve."""
        raise NotImplementedError

    def port(self) -> int:
        """Where the clients connect."""
        raise NotImplementedError

    def database_port(self) -> int:
        """Where clients of a standalone Redis connect."""
        return self.port()

    def ports(self) -> Ports:
        return Ports(database=self.database_port())

    def reopen(self) -> None:
        """Restarts a store whose data is on disk, so that it no longer has the loaded keys among its recent writes."""

    def stop(self) -> None:
        for server in self.servers:
            # Its group includes a child that rewrites a log.
            if server.poll() is None:
                os.killpg(server.pid, signal.SIGKILL)
                server.wait()

    def pids(self) -> list[int]:
        """All server processes."""
        return [server.pid for server in self.servers]

    def is_replicated(self) -> bool:
        """Whether replicas that follow asynchronously have caught up."""
        return True

    def load(self, progress: Callable[[int], None] = lambda _: None) -> None:
        """Writes all keys once."""
        resp.load(self.port(), self.setup.keys, progress)

    def drive(self, plain: Plain, seconds: float, seed: int) -> Driven:
        weak = ("--read-quorum", 1) if plain.weak else ()
        result = self.bench("--workload", "set" if plain.writes else "get", "--distribution", plain.distribution,
                            "-c", plain.clients, "-P", plain.pipeline, "--warmup", 0, "--seconds", seconds,
                            "--seed", seed, *weak, port=self.database_port() if plain.in_database else None)["result"]
        return Driven(result["ops"], result["rate"])

    def bench(self, *arguments: object, port: int | None = None) -> Any:
        """Runs `mydatastore bench` and returns its report. A failed request or a missing key fails the run."""
        target = f"127.0.0.1:{port or self.port()}"
        report = generator.bench([target], "--keys", self.setup.keys, "--key-bytes", KEY_BYTES,
                                 "--value-bytes", VALUE_BYTES, *arguments, binary=self.setup.programs["mydatastore"])
        if report["result"]["errors"]:
            raise Failed(f"{generator.errors(report)} requests failed")
        if report["result"]["misses"]:
            raise Failed(f"{report['result']['misses']} reads did not find their key")
        return report

    def version(self) -> str:
        said = self.output("--version")
        return found[0] if (found := re.search(r"\d+\.\d+\.\d+", said)) else "(unknown version)"

    def output(self, *arguments: str) -> str:
        return subprocess.run([self.binary, *arguments], capture_output=True, text=True, timeout=60).stdout

    def spawn(self, ports: Iterable[int], *arguments: object, environment: dict[str, str] | None = None) -> None:
        """Starts a server that will listen on these ports."""
        for port in ports:
            # Otherwise the benchmark could write to a server that is not its own.
            try:
                socket.create_server(("127.0.0.1", port)).close()
            except OSError as error:
                raise Failed(f"port {port} is in use; choose another --port-offset") from error
        clean = {name: value for name, value in os.environ.items() if not name.startswith(("MYDATASTORE_", "REDIS_"))}
        command = [self.binary, *map(str, arguments)]
        self.servers.append(processes.start(command, self.directory / "log", env=clean | (environment or {})))

    def wait_until(self, what: str, holds: Callable[[], object]) -> None:
        deadline = time.monotonic() + WAIT_S_MAX
        while time.monotonic() < deadline:
            if any(server.poll() is not None for server in self.servers):
                last_words = (self.directory / "log").read_text(errors="replace").strip().splitlines()[-2:]
                raise Failed(f"a server has ended: {' '.join(last_words)}")
            with contextlib.suppress(OSError, Failed):
                if holds():
                    return
            time.sleep(0.02)
        raise Failed(f"waited for {WAIT_S_MAX} s until {what}")


class PrimaryWithReplicas(System):
    """A server of the Redis protocol with two asynchronous replicas. All requests go to the primary."""

    first_port = 0
    replicas = REPLICAS
    read_promise = "The primary answers alone."

    def options(self) -> list[object]:
        raise NotImplementedError

    def port(self) -> int:
        return self.first_port + self.setup.port_offset

    def start(self) -> None:
        ports = range(self.port(), self.port() + self.replicas)
        for port in ports:
            (home := self.directory / str(port)).mkdir()
            self.spawn([port], "--bind", "127.0.0.1", "--port", port, "--dir", home, *self.options())
        self.wait_until("all servers answer", lambda: all(resp.call(port, "PING") for port in ports))
        for port in ports[1:]:
            resp.call(port, "SLAVEOF", "127.0.0.1", str(self.port()))
        self.wait_until("the replicas follow", lambda: all(
            "master_link_status:up" in resp.call(port, "INFO", "replication") for port in ports[1:]))

    def is_replicated(self) -> bool:
        def offset(replica: int, field: str) -> int:
            found = re.search(rf"{field}_repl_offset:(\d+)", resp.call(self.port() + replica, "INFO", "replication"))
            return int(found[1]) if found else -1

        written = offset(0, "master")
        return all(offset(replica, "slave") >= written for replica in range(1, self.replicas))
