"""Debian machines that boot systemd, as containers of systemd-nspawn on a network without a route to anything else.

It needs root, debootstrap, systemd-container, iproute2, procps and util-linux.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from harness import PASSWORD, PATIENCE_S, wait
from hosts import ADDRESSES

PACKAGES = "systemd,systemd-sysv,dbus,init-system-helpers,redis-server,haproxy"
#: The hierarchies that systemd manages: that of cgroup v2, or the two of a hybrid system.
CGROUPS = [it for it in map(Path, ("/sys/fs/cgroup/systemd", "/sys/fs/cgroup/unified")) if it.is_dir()]
CGROUPS = CGROUPS or [Path("/sys/fs/cgroup")]


def shell(command: str) -> None:
    subprocess.run(["sh", "-ec", command], check=True)


def create_debian(root: Path, suite: str) -> None:
    """Creates the files that all machines begin with, unless they exist."""
    if not (root / "etc/debian_version").exists():
        words = ["debootstrap", "--variant=minbase", f"--include={PACKAGES}", suite, str(root)]
        subprocess.run(words, check=True, stdout=subprocess.DEVNULL)


class Machine:
    """Its files are an overlay on the Debian root. The application's machine shares this script's network."""

    def __init__(self, name: str, debian: Path, home: Path, stack: contextlib.ExitStack) -> None:
        self.name = name
        self.debian = debian
        self.home = home / name
        self.root = self.home / "root"
        self.cgroups = [hierarchy / f"{home.name}-{name}" for hierarchy in CGROUPS]
        self.network: list[str] = []
        self.container: subprocess.Popen[bytes] | None = None
        if name != "app":
            self.plug_in(stack)
        stack.callback(self.destroy)
        self.create()

    def plug_in(self, stack: contextlib.ExitStack) -> None:
        """Gives it a network namespace that outlasts its reboots, and connects that to the bridge."""
        holder = subprocess.Popen(["unshare", "--net", "sleep", "infinity"])
        stack.callback(holder.wait)
        stack.callback(holder.kill)
        wait(f"the network of {self.name}", lambda: Path(f"/proc/{holder.pid}/comm").read_text() == "sleep\n")
        shell(f"ip link add name {self.name} master lan up type veth peer name eth0 netns {holder.pid}")
        for step in (f"address add {ADDRESSES[self.name]}/24 dev eth0", "link set lo up", "link set eth0 up"):
            shell(f"nsenter --target {holder.pid} --net ip {step}")
        self.network = [f"--network-namespace-path=/proc/{holder.pid}/ns/net"]

    def create(self) -> None:
        """Gives it a new disk, on which no service of Debian's packages is enabled, and boots it."""
        for folder in ("changes", "work", "root"):
            (self.home / folder).mkdir(parents=True)
        layers = f"lowerdir={self.debian},upperdir={self.home}/changes,workdir={self.home}/work"
        shell(f"mount -t overlay overlay -o {layers} {self.root}")
        self.root.chmod(0o755)
        names = "".join(f"{address} {name}\n" for name, address in ADDRESSES.items())
        (self.root / "etc/hosts").write_text(f"127.0.0.1 localhost\n{names}")
        (self.root / "etc/hostname").write_text(self.name + "\n")
        (self.root / "etc/machine-id").write_text(os.urandom(16).hex() + "\n")
        for service in ("redis-server", "haproxy"):
            (self.root / f"etc/systemd/system/multi-user.target.wants/{service}.service").unlink()
        # With this alias, Redis would still count as enabled.
        (self.root / "etc/systemd/system/redis.service").unlink(missing_ok=True)
        self.boot()

    def boot(self) -> None:
        def enter_cgroups() -> None:
            for cgroup in self.cgroups:
                cgroup.mkdir(exist_ok=True)
                (cgroup / "cgroup.procs").write_text("0")

        words = ["systemd-nspawn", "--boot", "--register=no", "--keep-unit", "--quiet", "--resolv-conf=off"]
        words += [f"--machine={self.name}", f"--directory={self.root}", *self.network]
        self.container = subprocess.Popen(
            words, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, preexec_fn=enter_cgroups
        )
        is_up = "systemctl is-active --quiet multi-user.target && echo up"
        wait(f"{self.name} has booted", lambda: self.run(is_up), pause_s=0.5, patience_s=3 * PATIENCE_S)

    def init_process(self) -> int:
        assert self.container
        search = ["pgrep", "--parent", str(self.container.pid), "--exact", "systemd"]
        found = subprocess.run(search, capture_output=True, check=False).stdout
        if not found:
            raise OSError(f"systemd does not run on {self.name}")
        return int(found)

    def words(self, command: str) -> list[str]:
        enter = ["nsenter", "--target", str(self.init_process()), "--all"]
        variables = ["PATH=/usr/sbin:/usr/bin:/sbin:/bin", f"MYDATASTORE_PASSWORD={PASSWORD}"]
        return [*enter, "env", "-i", *variables, "sh", "-ec", f"cd /root; {command}"]

    def run(self, command: str, stdin: bytes = b"") -> bytes:
        ended = subprocess.run(self.words(command), input=stdin, capture_output=True, check=False)
        if ended.returncode:
            raise OSError(f"{self.name}: {command}: {(ended.stdout + ended.stderr).decode(errors='replace')}")
        return ended.stdout

    def reboot(self) -> None:
        """Lets systemd stop all services, and boots again."""
        assert self.container
        self.container.send_signal(signal.SIGTERM)
        self.container.wait(3 * PATIENCE_S)
        self.boot()

    def destroy(self) -> None:
        """Kills all its processes, and deletes its disk."""
        if self.container:
            with contextlib.suppress(OSError):
                os.kill(self.init_process(), signal.SIGKILL)
            self.container.wait(PATIENCE_S)
        subprocess.run(["umount", self.root], check=False)
        shutil.rmtree(self.home, ignore_errors=True)
        for cgroup in self.cgroups:
            for folder, _, _ in os.walk(cgroup, topdown=False):
                Path(folder).rmdir()


@contextlib.contextmanager
def machines(debian: Path) -> Iterator[tuple[Machine, list[Machine]]]:
    """Yields the application's machine and the three others.

    The script is first started again in new namespaces, whose processes all end with it.
    """
    if "E2E_ISOLATED" not in os.environ:
        namespaces = ["--net", "--pid", "--mount-proc", "--kill-child"]
        os.execvpe("unshare", ["unshare", *namespaces, *sys.orig_argv], {**os.environ, "E2E_ISOLATED": "1"})
    with tempfile.TemporaryDirectory(prefix="mds-") as folder, contextlib.ExitStack() as stack:
        # systemd-nspawn keeps its locks there, by the names of the machines.
        shell("mount -t tmpfs tmpfs /run")
        shell("ip link set lo up; ip link add name lan up address 02:00:00:00:00:01 type bridge")
        shell(f"ip address add {ADDRESSES['app']}/24 dev lan")
        app, *hosts = (Machine(name, debian, Path(folder), stack) for name in ("app", "db1", "db2", "db3"))
        try:
            yield app, hosts
        except BaseException:
            for host in hosts:
                with contextlib.suppress(OSError):
                    print(f"== {host.name}", host.run("journalctl -u mydatastore -n 25").decode(), sep="\n")
            raise
