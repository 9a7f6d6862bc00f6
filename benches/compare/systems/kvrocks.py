"""Apache Kvrocks, which stores the data of Redis commands in RocksDB."""

from .system import PrimaryWithReplicas

WRITE_BUFFERS = 4
#: The write buffers get an eighth of a memory limit, as the memtables of MyDataStore do. The block cache gets the rest.
WRITE_BUFFER_SHARE = 8


class Kvrocks(PrimaryWithReplicas):
    name = "kvrocks"
    program = "kvrocks"
    first_port = 6500
    write_promise = "Synced on the primary (`rocksdb.write_options.sync yes`). A failover can lose it."
    compaction_threads = "^rocksdb:"

    def product(self) -> tuple[str, str]:
        return "Kvrocks", self.version()

    def options(self) -> list[object]:
        options: list[object] = ["--rocksdb.write_options.sync", "yes"]
        if self.setup.memory_mib:
            buffer_mib = self.setup.memory_mib // WRITE_BUFFER_SHARE // WRITE_BUFFERS
            options += ["--rocksdb.write_buffer_size", buffer_mib, "--rocksdb.max_write_buffer_number", WRITE_BUFFERS,
                        "--rocksdb.block_cache_size", self.setup.memory_mib - buffer_mib * WRITE_BUFFERS]
        return options
