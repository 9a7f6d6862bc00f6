"""Runs the metadata test of JuiceFS, a file system that keeps its metadata in Redis. It needs no FUSE mount."""

import re
import subprocess
from pathlib import Path

from compare.resp import Driven
from compare.workloads import FileSystem
from measure.generator import Failed

PROGRAM = "juicefs"
RUN_S_MAX = 120
#: The files that each thread creates in one run of `mdtest`, all in one directory.
FILES = 2_000


def call(program: str, *arguments: object) -> str:
    command = [program, "--no-agent", "--no-color", *map(str, arguments)]
    try:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=RUN_S_MAX)
    except subprocess.TimeoutExpired as error:
        raise Failed(f"{PROGRAM} did not end within {RUN_S_MAX} s") from error
    # `mdtest` only logs a file that it could not create.
    if done.returncode or "<ERROR>" in done.stderr:
        raise Failed(f"{PROGRAM}: {done.stderr.strip()[-300:]}")
    return done.stdout + done.stderr


def version(program: str) -> str:
    found = re.search(r"\d+\.\d+\.\d+", call(program, "version"))
    return found[0] if found else "(unknown version)"


def create_volume(program: str, port: int, directory: Path) -> str:
    """Formats a volume in database 0, and returns its address."""
    volume = f"redis://127.0.0.1:{port}/0"
    call(program, "format", "--storage", "file", "--bucket", directory / "blocks", "--trash-days", 0, volume, "compare")
    return volume


def drive(program: str, volume: str, workload: FileSystem, seconds: float) -> Driven:
    """Creates empty files. The test has no time limit, so it is run again until its times add up to `seconds`."""
    files = 0
    took_s = 0.0
    while took_s < seconds:
        said = call(program, "mdtest", "--no-usage-report", "--cache-size", 0, "--metrics", "127.0.0.1:0", "--depth", 0,
                    "--threads", workload.threads, "--files", FILES, volume, f"/from-{files}")
        if not (found := re.search(r"Created (\d+) files in .* \((\d+) files/s\)", said)):
            raise Failed(f"{PROGRAM} reported no rate: {said.strip()[-300:]}")
        files += int(found[1])
        took_s += int(found[1]) / max(1, int(found[2]))
    return Driven(files, files / took_s)
