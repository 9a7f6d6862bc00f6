#!/usr/bin/env python3
"""Starts a node in the directory of a running Redis, imports from that, and restarts the node in its place.

    python3 e2e/takeover.py target/release/mydatastore "$(which redis-server)"

After a fenced cut-over the node serves, whichever stops first, and redis.conf is unchanged. After a rehearsal or an
abort, or if Redis has come back, that may have newer data, so the node refuses to start. In no case does it replace
Redis' RDB file without a request.
"""

from __future__ import annotations

import argparse
import contextlib
import subprocess
import sys
import tempfile
from pathlib import Path

from harness import PATIENCE_S, Node, wait
from redis_server import RedisServer

REDIS_PORT = 16_448
NODE_PORT = 16_449
USAGE_ERROR = 2


class ConfiguredRedis(RedisServer):
    """It has a configuration file."""

    def command(self) -> list[str]:
        file = self.directory / "redis.conf"
        file.touch()
        program, *options = super().command()
        return [program, str(file), *options]


def check(holds: bool, what: str) -> None:
    if not holds:
        sys.exit(f"FAILED: {what}")


def follow(node: Node, redis: RedisServer, end: list[str]) -> None:
    """Follows Redis until this command ends the import."""
    command = [str(node.binary), "import", redis.url, "--follow"]
    log = node.log.with_name("import.log")
    with log.open("w") as out, subprocess.Popen(command, env=node.environment, cwd=log.parent, stderr=out) as follower:
        try:
            wait("the import follows", lambda: "Leave this running" in log.read_text())
            node.cli("import", *end)
            follower.wait(PATIENCE_S)
        finally:
            follower.kill()


def cut_over(node: Node, redis: RedisServer) -> None:
    follow(node, redis, ["finish", redis.url])
    check(not (redis.directory / "redis.conf").read_text(), "the cut-over leaves redis.conf alone")
    redis.shut_down()
    saved = (redis.directory / "dump.rdb").read_bytes()
    node.shut_down()
    node.start()
    node.await_write()
    check(node.connect(node.port).call("GET", "early") == "1", "the node has the data of Redis")
    node.shut_down()
    check((redis.directory / "dump.rdb").read_bytes() == saved, "the stops leave Redis' file alone")


def node_stops_first(node: Node, redis: RedisServer) -> None:
    follow(node, redis, ["finish", redis.url])
    node.shut_down()
    redis.shut_down()
    node.start()
    node.await_write()


def stays_in_production(node: Node, redis: RedisServer) -> None:
    redis.client.call("SET", "late", 1)
    redis.shut_down()
    saved = (redis.directory / "dump.rdb").read_bytes()
    node.shut_down()
    check((redis.directory / "dump.rdb").read_bytes() == saved, "the stop leaves Redis' file alone")
    node.start()
    check(node.process.wait(PATIENCE_S) == USAGE_ERROR, "the node refuses to serve old data")
    check("neither loaded nor written" in node.log.read_text(), "it names the cause")


def rehearsal(node: Node, redis: RedisServer) -> None:
    node.cli("import", redis.url)
    stays_in_production(node, redis)


def abort(node: Node, redis: RedisServer) -> None:
    follow(node, redis, ["abort"])
    stays_in_production(node, redis)


def comes_back(node: Node, redis: RedisServer) -> None:
    follow(node, redis, ["finish", redis.url])
    node.shut_down()
    redis.shut_down()
    redis.start()
    node.start()
    node.await_write()
    stays_in_production(node, redis)


def comes_back_unseen(node: Node, redis: RedisServer) -> None:
    follow(node, redis, ["finish", redis.url])
    node.shut_down()
    redis.shut_down()
    redis.start()
    stays_in_production(node, redis)


def start_both(binary: Path, redis_server: str, stack: contextlib.ExitStack) -> tuple[Node, RedisServer]:
    home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    options = ["--save", "3600", "1", "--repl-diskless-sync-delay", "0"]
    redis = ConfiguredRedis(redis_server, REDIS_PORT, options, stack)
    redis.start()
    redis.client.call("SET", "early", 1)
    (home / str(NODE_PORT)).symlink_to(redis.directory)
    node = Node(binary, home, NODE_PORT, [], stack, password=None)
    wait("the node is ready", lambda: node.says("REDIS_URL="))
    return node, redis


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("redis_server")
    options = parser.parse_args()
    for scenario in (cut_over, node_stops_first, rehearsal, abort, comes_back, comes_back_unseen):
        with contextlib.ExitStack() as stack:
            scenario(*start_both(options.binary.resolve(), options.redis_server, stack))
        print(f"ok: {scenario.__name__}")


if __name__ == "__main__":
    main()
