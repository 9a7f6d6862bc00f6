#!/usr/bin/env python3
"""Measures how long clients and job queues are interrupted when a node fails without warning.

    sudo python3 e2e/clients/outage.py BINARY [--only Jedis,Celery] [--faults kill,cut]

Three nodes run in network namespaces that have no route to the outside. Each node in turn is killed, frozen, cut off
from the other nodes, and cut off from everything, as if its host had lost power. The clients use the settings of
docs/clients.md. Those marked `URL` connect to a virtual address, which moves to the next node a
second after the fault, as a Kubernetes Service does.

The table shows the worst time from a fault to the end of a client's last failed or slow request. The exit code is 1 if
a time exceeds the client's limit: its own timeout plus 2 s. The script needs iproute2, nftables, and the libraries that
failover.py and jobs.py name. A client that cannot be started counts as a failure.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from bridge import add_bridge, add_host, address, shell

sys.path.append(str(Path(__file__).resolve().parent.parent))
from harness import Node, wait

HERE = Path(__file__).resolve().parent
NODES = (1, 2, 3)
FAULTS = ("kill", "freeze", "cut", "off")
VIRTUAL = "10.77.0.100"
#: Clients reach the single-Redis port only under this number, as with a port that Docker publishes.
MAPPED_PORT = 16379
#: The master name that the nodes are not told, and the one in `sentinel_names`, which redis-py needs.
MASTER, LISTED_MASTER = "orders", "invoices"
#: A request that takes longer was held up by the fault.
SLOW_S = 1.0
#: A client has recovered when it has been served without interruption for this long.
STEADY_S = 2.0
GIVE_UP_S = 30.0
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-cp", "target/dependency/*", "Load.java"]
PREPARE = {
    "node": ["npm", "install", "--silent", "--no-package-lock"],
    "go": ["go", "build", "-mod=mod", "-o", "load", "."],
    "java": ["mvn", "-q", "dependency:copy-dependencies"],
    "rust": ["cargo", "build", "--quiet"],
}


@dataclass(frozen=True)
class Program:
    """A client. It prints the time in milliseconds after each request, followed by the error if there was one."""

    name: str
    folder: str
    command: list[str]
    mode: str
    timeout_s: float = 3.0


PROGRAMS = [
    *(
        Program(f"{name} {mode}", folder, command, mode)
        for name, folder, command, modes in [
            ("redis-py", "python", [sys.executable, "load.py"], ["Cluster", "Sentinel"]),
            ("ioredis", "node", ["node", "load.mjs", "ioredis"], ["Cluster", "Sentinel"]),
            ("node-redis", "node", ["node", "load.mjs"], ["Cluster"]),
            ("go-redis", "go", ["./load"], ["Cluster", "Sentinel"]),
            ("Jedis", "java", [*JAVA, "jedis"], ["Cluster", "Sentinel"]),
            ("Lettuce", "java", [*JAVA, "lettuce"], ["Cluster"]),
            ("phpredis", "php", ["php", "load.php"], ["Cluster", "Sentinel"]),
            ("redis-rs", "rust", ["target/debug/load"], ["Cluster"]),
        ]
        for mode in modes
    ),
    Program("redis-rb Sentinel", "ruby", ["ruby", "load.rb"], "Sentinel", 1.5),
    *(
        Program(f"{name} {mode}", "queues", command, mode, timeout_s)
        for name, command, timeout_s in [
            ("Sidekiq", ["ruby", "-W0", "sidekiq_load.rb"], 3.0),
            ("Celery", [sys.executable, "celery_load.py"], 3.0),
            ("BullMQ", ["node", "bullmq_load.cjs"], 1.0),
        ]
        for mode in ["URL", "Sentinel"]
    ),
]


def start_on_new_host(binary: Path, home: Path, number: int, stack: contextlib.ExitStack) -> Node:
    host = address(number)
    wrapper = add_host(number, stack)
    options = ["--protected-mode=off", f"--single-advertise={host}:{MAPPED_PORT}", f"--sentinel-names={LISTED_MASTER}"]
    node = Node(binary, home, 6379, options, stack, password=None, host=host, start_now=False)
    node.name = f"node-{number}"
    node.log = home / f"{number}.log"
    node.wrapper = wrapper
    ports = {"single": 6101, "resp": 7101, "http": 8101, "peer": 9101}
    node.subcommand = ["serve", *(f"--{name}-listen={host}:{port}" for name, port in ports.items())]
    node.subcommand += [f"--data-dir={home}/{number}", "--seeds", ",".join(f"{address(n)}:9101" for n in NODES)]
    node.start()
    return node


class Network:
    """A bridge in this process's namespace to the hosts of three nodes, with its virtual address and its faults."""

    def __init__(self, binary: Path, home: Path, stack: contextlib.ExitStack) -> None:
        add_bridge()
        self.nodes = {node: start_on_new_host(binary, home, node, stack) for node in NODES}
        self.wait("`init` succeeds", lambda: self.nodes[1].run("init", "--nodes", "3").returncode == 0)
        self.wait_until_ready()
        self.route_to(1)

    def wait(self, what: str, holds: Callable[[], bool]) -> None:
        def holds_with_all_nodes() -> bool:
            for node in self.nodes.values():
                node.check_running()
            return holds()

        wait(what, holds_with_all_nodes)

    def wait_until_ready(self) -> None:
        self.wait("all nodes are ready", lambda: all(node.is_ready() for node in self.nodes.values()))

    def route_to(self, node: int) -> None:
        """Sends new connections to the virtual address to this node."""
        shell(f"""nft 'flush ruleset; table ip service {{
            chain unmapped {{ type filter hook output priority raw; tcp dport 6101 drop; }}
            chain mapped {{
                type nat hook output priority 0
                ip daddr {VIRTUAL} tcp dport 6379 dnat to {address(node)}:6101
                tcp dport {MAPPED_PORT} dnat to :6101
            }}
        }}'""")

    def drop(self, node: int, sources: str) -> None:
        chains = "; ".join(
            f"chain {hook}s {{ type filter hook {hook} priority 0; ip {end} {sources} drop; }}"
            for hook, end in [("input", "saddr"), ("output", "daddr")]
        )
        subprocess.run([*self.nodes[node].wrapper, "nft", f"table ip fault {{ {chains}; }}"], check=True)

    @contextlib.contextmanager
    def failed(self, fault: str, node: int) -> Iterator[None]:
        if fault == "kill":
            self.nodes[node].stop()
        elif fault == "freeze":
            self.nodes[node].process.send_signal(signal.SIGSTOP)
        else:
            self.drop(node, f"{address(1)}-{address(3)}" if fault == "cut" else "10.77.0.0/24")
        time.sleep(1)
        self.route_to(node % len(NODES) + 1)
        yield
        if fault == "kill":
            self.nodes[node].start()
        self.nodes[node].process.send_signal(signal.SIGCONT)
        subprocess.run([*self.nodes[node].wrapper, "nft", "flush ruleset"], check=True)
        self.wait_until_ready()


class RunningProgram:
    """A running program, and when it was last interrupted."""

    def __init__(self, program: Program, home: Path, stack: contextlib.ExitStack) -> None:
        self.program = program
        self.answered_at = self.interrupted_at = 0.0
        self.error = ""
        port = 7101 if program.mode == "Cluster" else MAPPED_PORT
        nodes = ",".join(f"{address(node)}:{port}" for node in NODES)
        environment = {"NODES": nodes, "MODE": program.mode, "PAUSE_MS": "50", "URL": f"redis://{VIRTUAL}:6379"}
        environment |= {"MASTER": MASTER, "LISTED_MASTER": LISTED_MASTER}
        with open(home / f"{program.name}.log", "wb") as log:
            self.process = subprocess.Popen(
                program.command, cwd=HERE / program.folder, env={**os.environ, **environment}, text=True,
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, start_new_session=True,
            )
        stack.callback(self.stop)
        threading.Thread(target=self.read, daemon=True).start()

    def read(self) -> None:
        for line in self.process.stdout or []:
            at_ms, _, error = line.strip().partition(" ")
            if at_ms.isdigit():
                at = int(at_ms) / 1000
                if error or at - self.answered_at > SLOW_S:
                    self.interrupted_at, self.error = at, error or f"no answer for {at - self.answered_at:.1f} s"
                self.answered_at = at

    def is_steady(self, since: float) -> bool:
        is_running = time.time() - self.answered_at < SLOW_S
        return is_running and self.answered_at - max(since, self.interrupted_at) > STEADY_S

    def stop(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)


def recovery_times(clients: list[RunningProgram], since: float, patience_s: float = GIVE_UP_S) -> list[float]:
    """Waits until all clients are served steadily. Returns the seconds that each took, or infinity."""
    while time.time() < since + patience_s and not all(client.is_steady(since + STEADY_S) for client in clients):
        time.sleep(0.1)
    return [max(client.interrupted_at - since, 0) if client.is_steady(since) else float("inf") for client in clients]


def measure(binary: Path, programs: list[Program], faults: list[str], home: Path) -> bool:
    with contextlib.ExitStack() as stack:
        network = Network(binary, home, stack)
        clients = [RunningProgram(program, home, stack) for program in programs]
        recovery_times(clients, time.time(), patience_s=120)
        worst = {fault: [0.0] * len(clients) for fault in faults}
        for fault in faults:
            for node in NODES:
                since = time.time()
                for client in clients:
                    client.error = ""
                with network.failed(fault, node):
                    times = recovery_times(clients, since)
                worst[fault] = [max(pair) for pair in zip(worst[fault], times, strict=True)]
                for client, seconds in zip(clients, times, strict=True):
                    if seconds > client.program.timeout_s + 2:
                        late = f"{client.program.name} took {seconds:.1f} s: {client.error[:100]}"
                        print(f"{fault} node {node}: {late}", flush=True)
                recovery_times(clients, time.time())
    print(f"{'seconds':20}{'limit':>8}" + "".join(f"{fault:>8}" for fault in faults))
    is_within = True
    for index, program in enumerate(programs):
        row = [program.timeout_s + 2, *(worst[fault][index] for fault in faults)]
        print(f"{program.name:20}" + "".join(f"{seconds:8.1f}" for seconds in row))
        is_within &= max(row) == row[0]
    return is_within


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--only", default="", help="beginnings of client names, separated by commas")
    parser.add_argument("--faults", default=",".join(FAULTS), help="default: %(default)s")
    parser.add_argument("--logs", type=Path, help="keep the logs of nodes and clients in this directory")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    faults = options.faults.split(",")
    if not set(faults) <= set(FAULTS):
        parser.error(f"the faults are {', '.join(FAULTS)}")
    programs = [program for program in PROGRAMS if program.name.startswith(tuple(options.only.split(",")))]
    if not options.inside:
        for folder in sorted({program.folder for program in programs} & PREPARE.keys()):
            subprocess.run(PREPARE[folder], cwd=HERE / folder, check=True)
        os.execvp("unshare", ["unshare", "--net", sys.executable, *sys.argv, "--inside"])
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with tempfile.TemporaryDirectory(prefix="mds-outage-") as home:
        is_within = measure(options.binary.resolve(), programs, faults, Path(home))
        if options.logs:
            options.logs.mkdir(parents=True, exist_ok=True)
            for log in Path(home).glob("*.log"):
                shutil.copy(log, options.logs)
    return 0 if is_within else 1


if __name__ == "__main__":
    sys.exit(main())
