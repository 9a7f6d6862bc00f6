#!/usr/bin/env python3
"""Moves a Redis with two replicas and three Sentinels to three nodes and back, by docs/from-redis.md.

    python3 e2e/sentinels.py target/release/mydatastore

BullMQ runs through the Sentinels' addresses all the time, without a restart, and must lose no job. The commands are
those of the guide. This script stands in for apt, ssh and systemd, which three_hosts.py covers. It needs redis-server
and redis-cli 7.0 or later, BullMQ in NODE_PATH, and what hosts.py needs.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import re
import subprocess
from pathlib import Path
from typing import Any

from application import Application
from harness import PASSWORD, PATIENCE_S, Client, wait
from hosts import ADDRESSES, Host, network

GUIDE = Path(__file__).resolve().parent.parent / "docs/from-redis.md"
SENTINEL_PORT = 26379
#: The command of each service, and what it logs when it has started.
SERVICES = {
    "redis-server": ("redis-server /etc/redis/redis.conf", "Ready to accept connections"),
    "redis-sentinel": ("redis-server /etc/redis/sentinel.conf --sentinel", "Sentinel ID is"),
    "mydatastore": ("mydatastore start --config /etc/mydatastore/node.toml", "redis://"),
}


def blocks_of(heading: str) -> list[str]:
    (section,) = (text for text in GUIDE.read_text().split("\n## ") if text.startswith(f"{heading}\n"))
    return re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)


class RedisHost:
    """A host with the packages of Redis and MyDataStore."""

    def __init__(self, host: Host) -> None:
        self.host = host
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        master = f"{ADDRESSES['db1']} 6379"
        login = f"bind 127.0.0.1 {ADDRESSES[host.name]}\nrequirepass {PASSWORD}\n"
        role = "" if host.name == "db1" else f"replicaof {master}\nmasterauth {PASSWORD}\n"
        monitor = f"sentinel monitor mymaster {master} 2\nsentinel auth-pass mymaster {PASSWORD}\n"
        self.append("/etc/redis/redis.conf", f"{login}{role}repl-diskless-sync-delay 0\n")
        self.append("/etc/redis/sentinel.conf", login + monitor)
        self.append("/etc/mydatastore/node.toml", f'data_dir = "{host.root}/srv/mydatastore"\n')
        self.append("/etc/default/mydatastore", "")

    def path(self, name: str) -> Path:
        return self.host.root / name.removeprefix("/")

    def append(self, name: str, text: str) -> None:
        self.path(name).parent.mkdir(exist_ok=True)
        with self.path(name).open("a") as file:
            file.write(text)

    def start(self, service: str) -> None:
        command, started = SERVICES[service]
        if service == "mydatastore":
            command += " " + self.host.run(". /etc/default/mydatastore; echo $OPTIONS")
        before = self.host.log.read_text().count(started)
        self.running[service] = self.host.spawn(command)
        wait(f"{service} starts on {self.host.name}", lambda: self.host.log.read_text().count(started) > before)

    def stop(self, service: str) -> None:
        if process := self.running.pop(service, None):
            process.terminate()
            process.wait(PATIENCE_S)

    def run(self, block: str) -> str:
        """Runs commands of the guide. An indented line continues the one before."""
        output = ""
        for command in re.split(r"\n(?! )", block.strip()):
            match command.split():
                case ["systemctl", "enable", "--now", service] | ["systemctl", "restart", service]:
                    self.stop(service)
                    self.start(service)
                case ["systemctl", "disable", "--now", service]:
                    self.stop(service)
                case ["systemctl", "enable", _]:
                    pass
                case ["systemctl", *_]:
                    raise ValueError(f"no stand-in for {command}")
                case _:
                    output += self.host.run(command.replace(" -g mydatastore", "").replace("redis-cli", "redis-cli -e"))
        return output

    def copy_from(self, first: RedisHost, block: str) -> None:
        archive, _, remote = block.partition("\n")
        for name in re.findall(r"/etc/\S+", archive):
            self.append(name, first.path(name).read_text().replace(str(first.host.root), str(self.host.root)))
        self.run(remote.replace("ssh db2 ", ""))

    def ask(self, port: int, *words: str) -> Any:
        with contextlib.closing(Client(port, host=ADDRESSES[self.host.name])) as client:
            return client.call(*words)

    def await_sentinel(self, master_port: int) -> None:
        expected = {"port": str(master_port), "flags": "master", "num-slaves": "2", "num-other-sentinels": "2"}

        def knows_all() -> bool:
            words = self.ask(SENTINEL_PORT, "SENTINEL", "MASTER", "mymaster")
            return expected.items() <= dict(zip(words[::2], words[1::2], strict=True)).items()

        wait(f"the Sentinel on {self.host.name} knows all servers", knows_all)


def move_in(servers: list[RedisHost], jobs: Application) -> None:
    _, beside, follow, cut_over, options, copy, _, status = blocks_of("From a running Redis to three hosts")
    stop_sentinel, stop_replica = blocks_of("With replicas and Sentinels")
    first, *others = servers
    first.run(beside)
    follower = first.host.spawn(follow)
    wait("the import follows", lambda: "Leave this running" in first.host.log.read_text())
    hosts = ", ".join(ADDRESSES[server.host.name] for server in servers)
    for words in (f"Sentinels on {hosts} monitor", "can follow this cluster"):
        assert words in first.host.log.read_text(), words
    jobs.await_progress("during the import")
    with jobs.backlog():
        for server in servers:
            server.run(stop_sentinel)
        said = first.run(cut_over)
        for server in others:
            assert f"{ADDRESSES[server.host.name]}:6379" in said, said
            server.run(stop_replica)
        first.run(options)
    assert follower.poll() == 0, "the import has not ended with the cut-over"
    jobs.await_progress("after the cut-over")
    for server in others:
        server.copy_from(first, copy)
    first.host.await_three_sound_nodes()
    wait("all is well", lambda: first.run(status).startswith("all is well"), pause_s=1)
    jobs.await_progress("on three nodes")


def move_out(servers: list[RedisHost], jobs: Application) -> None:
    settings, follow, handover, start_sentinel, start_replica, _ = blocks_of("The way back")
    first, *others = servers
    first.append("/etc/redis/redis.conf", settings.replace("PASSWORD", PASSWORD))
    first.run(follow)
    wait("the old master follows", lambda: "master_link_status:up" in first.ask(6380, "INFO", "replication"))
    jobs.await_progress("with a replica")
    with jobs.backlog():
        first.run(handover)
        for server in servers:
            server.run(start_sentinel)
        for server in others:
            server.run(start_replica)
    for server in servers:
        server.await_sentinel(6380)
    jobs.await_progress("on Redis again")
    wait("the replicas follow", lambda: first.ask(6380, "INFO", "replication").count("state=online") == len(others))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("binary", type=Path)
    with network(parser.parse_args().binary) as (app, hosts):
        os.environ.update(DB1_IP=ADDRESSES["db1"], JOBS_SENTINELS=",".join(host.name for host in hosts))
        servers = [RedisHost(host) for host in hosts]
        for service in ("redis-server", "redis-sentinel"):
            for server in servers:
                server.start(service)
        for server in servers:
            server.await_sentinel(6379)
        jobs = Application(app.root / "jobs")
        with jobs.connected_to(ADDRESSES["db1"]):
            jobs.await_progress("on Redis")
            move_in(servers, jobs)
            move_out(servers, jobs)
        twice = len(jobs.done()) - len(set(jobs.done()))
        print(f"all {len(jobs.pushed)} jobs have run, {twice} of them twice")


if __name__ == "__main__":
    main()
