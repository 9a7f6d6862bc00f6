"""The hosts db1, db2 and db3, or others, as network namespaces without a route to anything else.

It needs iproute2, util-linux, and root or user namespaces.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from harness import PASSWORD, wait

NAMES = ("db1", "db2", "db3", "us1", "us2", "us3", "eu1", "eu2", "eu3")
ADDRESSES = {"app": "192.0.2.100", **{name: f"192.0.2.{number}" for number, name in enumerate(NAMES, 1)}}


class Host:
    """Runs shell commands. Their paths in /etc and /srv lead into a directory of its own."""

    def __init__(self, name: str, home: Path, stack: contextlib.ExitStack) -> None:
        self.name, self.root, self.log, self.stack = name, home / name, home / f"{name}.log", stack
        self.enter: list[str] = []
        for folder in ("etc/haproxy", "etc/mydatastore", "etc/redis", "srv"):
            (self.root / folder).mkdir(parents=True)

    def plug_in(self) -> None:
        """Gives it namespaces of its own, and connects them to the bridge."""
        pid = self.spawn("unshare --net --uts sleep infinity").pid
        wait(f"the namespaces of {self.name}", lambda: Path(f"/proc/{pid}/comm").read_text() == "sleep\n")
        self.run(f"ip link add name {self.name} master lan up type veth peer name eth0 netns {pid}")
        self.enter = ["nsenter", "--target", str(pid), "--net", "--uts"]
        self.run(f"hostname {self.name}; ip address add {ADDRESSES[self.name]}/24 dev eth0")
        self.run("ip link set lo up; ip link set eth0 up")

    def words(self, command: str) -> list[str]:
        return [*self.enter, "sh", "-ec", re.sub(r" /(etc|srv)/", rf" {self.root}/\1/", command)]

    def run(self, command: str) -> str:
        ended = subprocess.run(self.words(command), cwd=self.root, capture_output=True, text=True, check=False)
        if ended.returncode:
            raise OSError(f"{self.name}: {command}: {ended.stdout}{ended.stderr}")
        return ended.stdout

    def spawn(self, command: str) -> subprocess.Popen[bytes]:
        with self.log.open("ab") as log:
            process = subprocess.Popen(self.words(f"exec {command}"), cwd=self.root, stdout=log, stderr=log)
        self.stack.callback(process.wait)
        self.stack.callback(process.kill)
        return process

    def status(self) -> Any:
        return json.loads(self.run("mydatastore status --json"))

    def await_three_sound_nodes(self) -> None:
        def may_lose_any() -> bool:
            health = self.status()["health"]
            return health is not None and [it["restart"]["answer"] for it in health["nodes"]] == ["yes"] * 3

        wait(f"{self.name} says that any of three nodes may stop", may_lose_any, pause_s=0.5, patience_s=180)

    @contextlib.contextmanager
    def cut_off_from(self, others: list[Host]) -> Iterator[None]:
        """Packets in both directions vanish, because they go to a wrong hardware address."""
        ends = [(one, ADDRESSES[two.name]) for other in others for one, two in ((self, other), (other, self))]
        for host, address in ends:
            host.run(f"ip neighbour replace {address} dev eth0 lladdr 02:00:00:00:00:00 nud permanent")
        yield
        for host, address in ends:
            host.run(f"ip neighbour delete {address} dev eth0")


@contextlib.contextmanager
def network(binary: Path, names: Sequence[str] = NAMES[:3]) -> Iterator[tuple[Host, list[Host]]]:
    """Yields the application's host, on which this script then runs, and those with these names.

    The script is first started again in new namespaces, whose processes all end with it.
    """
    if "E2E_ISOLATED" not in os.environ:
        namespaces = ["--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child"]
        os.execvpe("unshare", ["unshare", *namespaces, *sys.orig_argv], {**os.environ, "E2E_ISOLATED": "1"})
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        home = Path(folder)
        (home / "mydatastore").symlink_to(binary.resolve())
        os.environ.update(PATH=f"{home}:{os.environ['PATH']}:/usr/sbin", MYDATASTORE_PASSWORD=PASSWORD)
        (home / "hosts").write_text("".join(f"{address} {name}\n" for name, address in ADDRESSES.items()))
        subprocess.run(["mount", "--bind", home / "hosts", "/etc/hosts"], check=True)
        app, *hosts = (Host(name, home, stack) for name in ("app", *names))
        app.run("ip link set lo up; ip link add name lan up address 02:00:00:00:00:01 type bridge")
        app.run(f"ip address add {ADDRESSES['app']}/24 dev lan")
        for host in hosts:
            host.plug_in()
        try:
            yield app, hosts
        except BaseException:
            for log in sorted(home.glob("*.log")):
                print(f"== {log.name}", *log.read_text().splitlines()[-25:], sep="\n")
            raise
