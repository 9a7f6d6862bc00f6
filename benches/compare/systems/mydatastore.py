"""This database: three nodes of `mydatastore lab`, with the default length of an epoch."""

import hashlib
from pathlib import Path

from compare import resp
from measure.lab import Lab

from . import certificates
from .system import REPLICAS, Ports, System

NODES = range(1, REPLICAS + 1)
SEQUENCER_LEVEL = 10
#: Two ports of the lab's first node. Each further node has the next ones.
DATABASE_PORT = 6101
HTTP_PORT = 8101


class MyDataStore(System):
    name = "mydatastore"
    program = "mydatastore"
    write_promise = "Synced on two of three nodes. It survives the loss of any one."
    read_promise = "Linearizable: two nodes take part. From one replica (R=1), it can be stale."
    has_weak_reads = True
    compaction_threads = "flush|compa|lsm"
    fsync = "always"
    lab: Lab | None = None

    def product(self) -> tuple[str, str]:
        digest = hashlib.sha256(Path(self.binary).read_bytes()).hexdigest()
        return "MyDataStore", f"{self.version()} (SHA-256 {digest[:8]})"

    def start(self) -> None:
        lab = self.lab = Lab(port_offset=self.setup.port_offset, fsync=self.fsync, binary=self.binary,
                             parent=self.directory)
        if self.setup.io_threads is not None:
            lab.environment["MYDATASTORE_IO_THREADS"] = str(self.setup.io_threads)
        if self.setup.memory_mib:
            lab.environment["MYDATASTORE_MEMORY_MAX"] = f"{self.setup.memory_mib}MiB"
        lab.environment |= certificates.environment(self.setup.certificates)
        self.start_nodes(lab)

    def start_nodes(self, lab: Lab) -> None:
        lab.start()
        # Paxos and the sequencer are off until a new cluster has raised its level.
        self.wait_until("the cluster has its feature level", lambda: all(
            lab.metrics(node)["feature_level"] >= SEQUENCER_LEVEL for node in NODES))

    def reopen(self) -> None:
        assert self.lab
        self.lab.stop()
        self.start_nodes(self.lab)

    def stop(self) -> None:
        if self.lab:
            self.lab.kill()

    def pids(self) -> list[int]:
        """The first is the node behind `port`."""
        return list(self.lab.pids()) if self.lab else []

    def port(self) -> int:
        return 7101 + self.setup.port_offset

    def database_port(self) -> int:
        """The port of the node that runs database 0, as the clients of the other systems use the primary."""
        lab, first = self.lab, DATABASE_PORT + self.setup.port_offset
        assert lab

        def sequencers() -> list[int]:
            return [node for node in NODES if lab.metrics(node)["sequencer_databases"]]

        resp.call(first, "INCR", "first-write")
        self.wait_until("the database has a sequencer", sequencers)
        return first + sequencers()[0] - 1

    def ports(self) -> Ports:
        """HTTP goes to the node that runs database 0 too."""
        database = self.database_port()
        return Ports(database=database, cluster=self.port(), http=database + HTTP_PORT - DATABASE_PORT,
                     authority=certificates.authority(self.setup.certificates), has_search=True,
                     command_line=self.binary)


class MyDataStoreOs(MyDataStore):
    name = "mydatastore-os"
    variant = " with fsync os"
    write_promise = "In the page cache of two of three nodes. A power loss can lose it."
    fsync = "os"
