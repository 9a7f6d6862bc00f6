"""An emulated slow disk: ext4 on a loop device, over a file that `emulated_disk.c` serves through FUSE."""

import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from measure import processes
from measure.generator import Failed

WRITE_US = 600
READ_US = 600
#: The device takes memory only for the blocks that have been written.
BYTES = 8 * 2**30
PROGRAMS = ("cc", "pkg-config", "mkfs.ext4", "mount", "umount", "findmnt", "losetup")
DEVICES = ("/dev/fuse", "/dev/loop-control")
WAIT_S_MAX = 60


def missing() -> list[str]:
    """The requirements that this machine does not meet."""
    found = ["root"] if os.geteuid() else []
    found += [device for device in DEVICES if not os.path.exists(device)]
    found += [program for program in PROGRAMS if not shutil.which(program)]
    if "pkg-config" not in found and subprocess.run(["pkg-config", "--atleast-version=3.12", "fuse3"]).returncode:
        found.append("libfuse3-dev 3.12 or later")
    return found


@contextlib.contextmanager
def mounted(parent: str | None, read_us: int) -> Iterator[str]:
    """Yields a directory on a new emulated disk, which is mounted below `parent`."""
    if needs := missing():
        raise Failed(f"it needs {', '.join(needs)}")
    undo = contextlib.ExitStack()
    try:
        with uninterrupted():
            directory = create(parent, read_us, undo)
        yield str(directory)
    finally:
        with uninterrupted():
            undo.close()


def create(parent: str | None, read_us: int, undo: contextlib.ExitStack) -> Path:
    home = Path(undo.enter_context(tempfile.TemporaryDirectory(prefix="mds-compare-emulated-", dir=parent))).resolve()
    program, image, log, directory = home / "emulated_disk", home / "image", home / "log", home / "disk"
    flags = call("pkg-config", "--cflags", "--libs", "fuse3").split()
    call("cc", "-std=gnu23", "-O2", "-o", program, Path(__file__).with_suffix(".c"), *flags)

    image.touch()
    server = processes.start([program, image, str(BYTES), str(WRITE_US), str(read_us)], log)
    undo.callback(reap, server)
    deadline = time.monotonic() + WAIT_S_MAX
    while image.stat().st_size != BYTES:
        if server.poll() is not None or time.monotonic() > deadline:
            raise Failed(f"its device did not start: {log.read_text(errors='replace').strip()}")
        time.sleep(0.02)
    # Lazily, because the child of a killed server can hold a file for a moment. `reap` waits for the release.
    undo.callback(call, "umount", "--lazy", "--no-canonicalize", image)

    # Otherwise ext4 would initialize its tables in the background, during the first measurements.
    call("mkfs.ext4", "-q", "-F", "-E", "nodiscard,lazy_itable_init=0,lazy_journal_init=0", image)
    directory.mkdir()
    # The kernel detaches a loop device that `mount` has set up when its file system is unmounted.
    call("mount", "-t", "ext4", "-o", "loop", image, directory)
    undo.callback(call, "umount", "--lazy", directory)
    # Without direct I/O, the page cache of the image would absorb and merge the writes.
    call("losetup", "--direct-io=on", call("findmnt", "--noheadings", "--output", "SOURCE", "--mountpoint", directory))
    return directory


def reap(server: subprocess.Popen[bytes]) -> None:
    """The server ends by itself once the image is unmounted and the loop device has let go of it."""
    try:
        server.wait(WAIT_S_MAX)
    except subprocess.TimeoutExpired:
        server.kill()
        server.wait()


def call(*command: str | Path) -> str:
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    if done.returncode:
        raise Failed(f"{command[0]} failed: {' '.join(done.stderr.split())}")
    return done.stdout.strip()


@contextlib.contextmanager
def uninterrupted() -> Iterator[None]:
    """Defers Ctrl-C and requests to stop, so that no mount is left behind. Child processes inherit the mask."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGINT, signal.SIGTERM, signal.SIGHUP))
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
