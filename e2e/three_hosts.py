#!/usr/bin/env python3
"""Runs the steps of docs/from-redis.md under systemd and BullMQ load, and checks that no job is lost.

    sudo python3 e2e/three_hosts.py PACKAGE [--upgrade NEWER-PACKAGE]

Afterwards each host in turn is rebooted, gets the newer package, and is replaced by an empty one. At the end all three
boot without their data, and must not serve. It needs BullMQ in NODE_PATH, and what machines.py needs.
"""

from __future__ import annotations

import argparse
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

from application import Application
from harness import PASSWORD, Client, wait
from hosts import ADDRESSES
from machines import Machine, create_debian, machines

E2E = Path(__file__).resolve().parent
STATUS = "mydatastore status"


def blocks_of_the_manual() -> list[str]:
    sections = (E2E.parent / "docs/from-redis.md").read_text().split("\n## ")
    (steps,) = (section for section in sections if section.startswith("From a running Redis to three hosts\n"))
    return re.findall(r"```sh\n(.*?)```", steps, re.DOTALL)


def install(machine: Machine, command: str, package: Path) -> None:
    for old in machine.root.glob("root/*.deb"):
        old.unlink()
    shutil.copy(package, machine.root / "root")
    machine.run(f"apt() {{ command apt --yes --reinstall \"$@\"; }}; {command}")


def copy_files(block: str, first: Machine, other: Machine) -> None:
    """Runs the manual's commands for db2, with this script in the place of ssh."""
    for line in block.splitlines():
        local, _, remote = line.partition("ssh db2 ")
        other.run(remote, stdin=first.run(local.rstrip("| ")) if local else b"")


def await_all_is_well(host: Machine, wait_for_db2: str) -> None:
    def may_lose_any() -> bool:
        for name in ("db1", "db2", "db3"):
            host.run(wait_for_db2.replace("db2", name))
        return host.run(STATUS).startswith(b"all is well: 3 nodes")

    wait(f"{host.name} says that any of three nodes may stop", may_lose_any, pause_s=1, patience_s=180)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("package", type=Path)
    parser.add_argument("--upgrade", type=Path, help="the newer package [default: the same one again]")
    parser.add_argument("--suite", default="bookworm")
    parser.add_argument("--root", type=Path, help="where the Debian root is created, and kept for further runs")
    args = parser.parse_args()
    debian = args.root or Path(tempfile.gettempdir()) / f"mydatastore-debian-{args.suite}"
    newer = args.upgrade or args.package
    create_debian(debian, args.suite)
    apt, beside, follow, cut_over, options, copy, haproxy, wait_for_db2 = blocks_of_the_manual()
    with machines(debian) as (app, hosts):
        first, *others = hosts
        first.run(f"printf 'bind 127.0.0.1 {ADDRESSES['db1']}\\nrequirepass {PASSWORD}\\n' >> /etc/redis/redis.conf")
        first.run("systemctl enable --now redis-server")
        wait("Redis", lambda: Client(6379, host=ADDRESSES["db1"]).pipeline([("SET", "from", "redis")]))
        jobs = Application(app.home / "jobs")

        with jobs.connected_to(ADDRESSES["db1"]):
            jobs.await_progress("on Redis")
            for machine in (app, *hosts):
                install(machine, apt, args.package)
            first.run(beside)
            said = app.home / "import"
            with said.open("wb") as log:
                subprocess.Popen(first.words(follow), stdout=log, stderr=log)
            wait("the import follows", lambda: "following" in said.read_text())
            jobs.await_progress("during the import")
            with jobs.backlog():
                first.run(cut_over)
            first.run(options)
            jobs.await_progress("after the cut-over")
            wait("a warning of two missing hosts", lambda: b"2 hosts of --join" in first.run(f"{STATUS} || true"))
            for host in others:
                copy_files(copy, first, host)
            await_all_is_well(first, wait_for_db2)

        app.run(haproxy)
        with jobs.connected_to("127.0.0.1"):
            jobs.await_progress("behind HAProxy")
            for host in hosts:
                with jobs.backlog():
                    host.reboot()
                await_all_is_well(host, wait_for_db2)
                jobs.await_progress(f"after {host.name} has rebooted")
            for host in hosts:
                before = host.run("systemctl show --property MainPID mydatastore")
                install(host, apt, newer)
                assert host.run("systemctl show --property MainPID mydatastore") != before, "no restart"
                await_all_is_well(host, wait_for_db2)
                jobs.await_progress(f"after the upgrade of {host.name}")
            for host, survivor in zip(hosts, [*others, first], strict=True):
                with jobs.backlog():
                    host.destroy()
                host.create()
                install(host, apt, newer)
                copy_files(copy, survivor, host)
                await_all_is_well(host, wait_for_db2)
                jobs.await_progress(f"after {host.name} has come back empty")
        assert Client(6379).pipeline([("GET", "from")]) == ["redis"]
        twice = len(jobs.done()) - len(set(jobs.done()))
        refused = jobs.attempts - len(jobs.pushed)
        print(f"all {len(jobs.pushed)} jobs have run, {twice} of them twice; {refused} pushes failed")

        for host in hosts:
            host.run("systemctl stop mydatastore; mv /var/lib/mydatastore /var/lib/unmounted")
        for host in hosts:
            host.reboot()
        wait("the refusal of a new cluster", lambda: b"--new-cluster never" in first.run(f"{STATUS} 2>&1 || true"))
        print("without their data, the hosts form no new cluster")


if __name__ == "__main__":
    main()
