#!/usr/bin/env python3
"""Runs the commands of docs/redis-to-three-hosts.md under BullMQ load, and checks that no job is lost.

    python3 e2e/three_hosts.py BINARY

At the end, each host in turn is killed, and comes back empty with its unchanged command. Signals stand in for
`systemctl`. It needs Debian's redis-server and haproxy, BullMQ in NODE_PATH, and what hosts.py needs.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import re
import shutil
import signal
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

from harness import PASSWORD, PATIENCE_S, Client, wait
from hosts import Host, network

E2E = Path(__file__).resolve().parent
BULLMQ = E2E / "clients/queues/bullmq.cjs"
#: BullMQ needs up to 90 seconds to run a job again whose worker has lost it.
STALLED_S = 180
#: The producer pauses at this many waiting jobs, so that a slow machine keeps up.
BACKLOG = 50


def commands_of_the_manual() -> list[str]:
    page = (E2E.parent / "docs/redis-to-three-hosts.md").read_text().replace("\\\n", "")
    lines = "".join(re.findall(r"```sh\n(.*?)```", page, re.DOTALL)).splitlines()
    return [line for line in lines if not line.startswith("systemctl")]


class Application:
    """A producer and a worker, with BullMQ's default settings."""

    def __init__(self, host: Host) -> None:
        self.host, self.notes = host, host.root / "jobs"
        self.attempts = 0
        self.pushed: list[str] = []
        self.notes.touch()

    @contextlib.contextmanager
    def connected_to(self, address: str) -> Iterator[None]:
        os.environ.update(JOBS_HOST=address, JOBS_PASSWORD=PASSWORD)
        self.worker = self.host.spawn(f"node {BULLMQ} work 6379 {self.notes}")
        stop = threading.Event()
        producer = threading.Thread(target=self.produce, args=(stop,), daemon=True)
        producer.start()
        yield
        stop.set()
        producer.join(PATIENCE_S)
        try:
            wait("every job has run", lambda: not self.missing(), pause_s=1, patience_s=STALLED_S)
        except SystemExit:
            counts = [("LLEN", "bull:jobs:wait"), ("LLEN", "bull:jobs:active"), ("ZCARD", "bull:jobs:failed")]
            found = Client(6379, host=address).pipeline([("SELECT", 2), *counts])[1:]
            print(f"missing: {sorted(self.missing())}; waiting, active and failed: {found}")
            raise
        self.worker.terminate()

    def produce(self, stop: threading.Event) -> None:
        words, pipe = ["node", str(BULLMQ), "push", "6379"], subprocess.PIPE
        with subprocess.Popen(words, stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL, text=True) as process:
            assert process.stdout
            while not stop.wait(0.05):
                if len(self.missing()) >= BACKLOG:
                    continue
                self.attempts += 1
                print(self.attempts, file=process.stdin, flush=True)
                if process.stdout.readline() == "pushed\n":
                    self.pushed.append(str(self.attempts))

    def done(self) -> list[str]:
        return self.notes.read_text().split()

    def missing(self) -> set[str]:
        return set(self.pushed) - set(self.done())

    def await_progress(self, when: str) -> None:
        wanted = len(self.done()) + 20
        wait(f"jobs run {when}", lambda: len(self.done()) >= wanted)
        print(f"jobs run {when}", flush=True)

    @contextlib.contextmanager
    def backlog(self) -> Iterator[None]:
        """Lets jobs pile up at the start, so that a step has some to lose."""
        self.worker.send_signal(signal.SIGSTOP)
        wait("a backlog", lambda: len(self.missing()) >= BACKLOG)
        yield
        self.worker.send_signal(signal.SIGCONT)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--redis-conf", type=Path, default=Path("/etc/redis/redis.conf"))
    args = parser.parse_args()
    # Debian lets only root and redis read the file, and the namespaces have neither.
    if "E2E_REDIS_CONF" not in os.environ:
        os.environ["E2E_REDIS_CONF"] = re.sub(r"(?m)^#.*\n", "", args.redis_conf.read_text())
    make_token, start_beside, follow, finish, start, configure_haproxy, status = commands_of_the_manual()
    with network(args.binary) as (app, hosts):
        first, *others = hosts
        conf = re.sub(r"/(var/lib|var/log|run)/redis", str(first.root), os.environ["E2E_REDIS_CONF"])
        (first.root / "etc/redis/redis.conf").write_text(f"{conf}\nbind 0.0.0.0\nrequirepass {PASSWORD}\n")
        redis = first.spawn("redis-server /etc/redis/redis.conf --daemonize no")
        wait("Redis", lambda: Client(6379, host="db1").pipeline([("SET", "from", "redis")]))
        # The nodes have to take the password from redis.conf.
        start_beside, start = (f"env -u MYDATASTORE_PASSWORD {it}" for it in (start_beside, start))
        jobs = Application(app)

        with jobs.connected_to("db1"):
            jobs.await_progress("on Redis")
            first.run(make_token)
            node = first.spawn(start_beside)
            wait("the first node", lambda: "is ready" in first.log.read_text())
            first.spawn(follow)
            wait("the import follows", lambda: "following" in first.log.read_text())
            jobs.await_progress("during the import")
            with jobs.backlog():
                first.run(finish)
            for process in (redis, node):
                process.send_signal(signal.SIGINT)
                process.wait(PATIENCE_S)
            nodes = [first.spawn(start)]
            jobs.await_progress("after the cut-over")
            for host in others:
                shutil.copytree(first.root / "etc", host.root / "etc", dirs_exist_ok=True)
                nodes.append(host.spawn(start))
            wait("three copies", lambda: all("3 nodes, 3 copies" in it.log.read_text() for it in hosts))

        app.run(configure_haproxy)
        app.spawn("haproxy -f /etc/haproxy/haproxy.cfg")
        with jobs.connected_to("127.0.0.1"):
            jobs.await_progress("behind HAProxy")
            for host, node in zip(hosts, nodes, strict=True):
                with jobs.backlog():
                    node.kill()
                    node.wait()
                shutil.rmtree(host.root / "srv/mydatastore")
                host.spawn(start)
                host.await_three_sound_nodes()
                jobs.await_progress(f"after {host.name} has come back empty")
        wait("all is well", lambda: first.run(status).startswith("all is well: 3 nodes"))
        assert Client(6379).pipeline([("GET", "from")]) == ["redis"]
        twice, refused = len(jobs.done()) - len(set(jobs.done())), jobs.attempts - len(jobs.pushed)
        print(f"all {len(jobs.pushed)} jobs have run, {twice} of them twice; {refused} pushes failed")


if __name__ == "__main__":
    main()
