"""Valkey, or Redis if `--valkey` names a redis-server."""

import shutil
from pathlib import Path

from .system import Ports, PrimaryWithReplicas


class Valkey(PrimaryWithReplicas):
    name = "valkey"
    program = "valkey"
    first_port = 6400
    write_promise = "Synced on the primary (`appendfsync always`). A failover can lose it."

    def product(self) -> tuple[str, str]:
        return "Redis" if self.output("--version").startswith("Redis") else "Valkey", self.version()

    def options(self) -> list[object]:
        rewriting = [] if self.setup.rewrites_log else ["--auto-aof-rewrite-percentage", 0]
        return ["--save", "", "--repl-diskless-sync-delay", 0, "--appendonly", "yes", "--appendfsync", "always",
                *rewriting]

    def ports(self) -> Ports:
        beside = Path(self.binary).parent
        return Ports(database=self.port(),
                     command_line=shutil.which(beside / "valkey-cli") or shutil.which(beside / "redis-cli"))


class ValkeyWait(Valkey):
    name = "valkey-wait"
    variant = " with WAITAOF"
    write_promise = "Synced on the primary and one replica (`WAITAOF 1 1 0`). A failover to the other one can lose it."
    wait = "WAITAOF 1 1 0"


class ValkeyMemory(Valkey):
    name = "valkey-memory"
    variant = " without a log"
    write_promise = "In the primary's memory. A restart or a failover can lose it."

    def options(self) -> list[object]:
        return [*super().options(), "--appendonly", "no"]
