"""One server without replicas, as a new user starts it."""

from compare import resp
from measure import processes

from . import certificates
from .kvrocks import Kvrocks
from .mydatastore import MyDataStore
from .system import Ports, System
from .valkey import Valkey

#: The ports of `mydatastore start`. The others move with the first.
START_PORTS = (6379, 7101, 8101, 9101)


class SingleMyDataStore(System):
    name = MyDataStore.name
    program = MyDataStore.program
    write_promise = "Synced on the only node."
    read_promise = "The only node answers."

    def product(self) -> tuple[str, str]:
        return MyDataStore(self.setup).product()

    def port(self) -> int:
        return START_PORTS[0] + self.setup.port_offset

    def start(self) -> None:
        self.spawn([port + self.setup.port_offset for port in START_PORTS],
                   "start", "--bind", "127.0.0.1", "--port", self.port(), "--dir", self.directory / "data",
                   environment=certificates.environment(self.setup.certificates))
        self.wait_until("the node takes writes", lambda: resp.call(self.port(), "INCR", "first-write"))

    def ports(self) -> Ports:
        return Ports(database=self.port(), cluster=START_PORTS[1] + self.setup.port_offset,
                     http=START_PORTS[2] + self.setup.port_offset,
                     authority=certificates.authority(self.setup.certificates), has_search=True,
                     command_line=self.binary)

    def reopen(self) -> None:
        processes.end(self.servers[0])
        self.servers.clear()
        self.start()


class SingleValkey(Valkey):
    replicas = 1
    write_promise = "Synced on the only server (`appendfsync always`)."


class SingleKvrocks(Kvrocks):
    replicas = 1
    write_promise = "Synced on the only server (`rocksdb.write_options.sync yes`)."

    def options(self) -> list[object]:
        """About as much cache as a node of MyDataStore has. A worker waits for the disk, so there are 16, not 8."""
        return [*super().options(), "--rocksdb.block_cache_size", 64, "--rocksdb.compression", "lz4", "--workers", 16]
