"""etcd: three members, with all requests at the leader, where they are cheapest.

`etcd_client.py` drives it over gRPC. The JSON gateway would make the server translate each request, and etcd's own load
generator is in no package.
"""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from compare.resp import Driven
from compare.workloads import KEY_BYTES, VALUE_BYTES, Plain
from measure.generator import Failed

from .system import REPLICAS, System

CLIENT = Path(__file__).with_name("etcd_client.py")
LOAD_CONNECTIONS = 8


class Etcd(System):
    name = "etcd"
    program = "etcd"
    write_promise = "Synced on two of three members, in one order for all keys. It survives the loss of any one."
    read_promise = "Linearizable. From one replica (serializable), it can be stale."
    has_weak_reads = True

    def product(self) -> tuple[str, str]:
        return "etcd", self.version()

    def client_ports(self) -> list[int]:
        return [2400 + self.setup.port_offset + 2 * number for number in range(REPLICAS)]

    def start(self) -> None:
        control = shutil.which("etcdctl", path=Path(self.binary).parent) or shutil.which("etcdctl")
        if control is None:
            raise Failed("etcdctl is neither beside etcd nor on the PATH")
        self.control = control
        cluster = ",".join(f"m{port}=http://127.0.0.1:{port + 1}" for port in self.client_ports())
        for port in self.client_ports():
            client, peer = f"http://127.0.0.1:{port}", f"http://127.0.0.1:{port + 1}"
            self.spawn([port, port + 1], "--name", f"m{port}", "--data-dir", self.directory / str(port),
                       "--listen-client-urls", client, "--advertise-client-urls", client, "--listen-peer-urls", peer,
                       "--initial-advertise-peer-urls", peer, "--initial-cluster", cluster,
                       "--initial-cluster-state", "new", "--logger", "zap", "--log-level", "error")
        self.wait_until("the members have a leader", self.port)

    def port(self) -> int:
        endpoints = ",".join(f"127.0.0.1:{port}" for port in self.client_ports())
        command = [self.control, "--endpoints", endpoints, "endpoint", "status", "--write-out", "json"]
        done = subprocess.run(command, capture_output=True, text=True, env={**os.environ, "ETCDCTL_API": "3"})
        for member in json.loads(done.stdout) if done.returncode == 0 else []:
            if member["Status"]["header"]["member_id"] == member["Status"].get("leader"):
                self.leader = int(member["Endpoint"].rsplit(":", 1)[1])
                return self.leader
        raise Failed("etcd has no leader")

    def load(self, progress: Callable[[int], None] = lambda _: None) -> None:
        self.client("load", LOAD_CONNECTIONS, 1, 0)
        # etcd 3.4 copies its write buffer for each read, and only a restart shrinks it after a bulk load.
        self.stop()
        self.servers.clear()
        self.start()

    def drive(self, plain: Plain, seconds: float, seed: int) -> Driven:
        what = "write" if plain.writes else "weak-read" if plain.weak else "read"
        return self.client(what, plain.clients, plain.pipeline, seconds)

    def client(self, what: str, connections: int, pipeline: int, seconds: float) -> Driven:
        arguments = (CLIENT, self.leader, what, connections, pipeline, seconds, self.setup.keys, KEY_BYTES, VALUE_BYTES)
        done = subprocess.run([sys.executable, *map(str, arguments)], capture_output=True, text=True)
        if done.returncode != 0:
            raise Failed(f"the client of etcd failed: {done.stderr.strip()}")
        got = json.loads(done.stdout)
        if got["errors"]:
            raise Failed(f"{got['errors']} requests failed")
        return Driven(got["ops"], got["ops"] / got["seconds"])
