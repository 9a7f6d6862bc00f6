#!/usr/bin/env python3
"""Takes a data directory from feature level 14 to 15 under load, and kills the node during the conversion.

    python3 e2e/conversion.py OLD NEW [--mb 400] [--kills 4]

OLD is the binary of release 0.5.0, and NEW a later one. OLD fills one node with values of all sizes, in small files.
While a client keeps writing, the node is upgraded with the level held, where it must not serve, rolled back,
overwritten, and upgraded again. Then the level is released, and the node is killed several times while it converts. It
has to keep its progress, stay far below the space of a second copy, and have every acknowledged value after each step.
In the end OLD has to refuse the directory, and leave it usable. Needs nothing but Python.
"""

from __future__ import annotations

import argparse
import contextlib
import random
import signal
import sys
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

from harness import PATIENCE_S, Client, Command, Node, ReplyError, SpaceWatch, wait

HELD_LEVEL = 14
HOLD_USER = "mydatastore-level-hold"
MB = 1_000_000
#: The least reserve, which makes the smallest files.
RESERVE_BYTES = 8 << 20
SETTINGS = ["--disk-reserve-bytes", str(RESERVE_BYTES)]
#: Each class has values up to its size. The weights give the larger classes similar parts of the data.
SIZE_WEIGHTS = {64: 1000, 2_000: 1000, 20_000: 100, 200_000: 10, 2 * MB: 1}
BATCH_KEYS = 100
#: During the conversion the directory may grow by this factor, and by the reserve.
GROWTH_MAX = 1.25
#: A node that shows nothing to convert for so long has finished. It also shows nothing just after a start.
FINISHED_AFTER_S = 10


def batches(numbers: Sequence[int]) -> Iterator[Sequence[int]]:
    return (numbers[first : first + BATCH_KEYS] for first in range(0, len(numbers), BATCH_KEYS))


class Data:
    """The keys of database 0, and the acknowledged version of each. Two threads use it."""

    def __init__(self, port: int, wanted_bytes: float) -> None:
        self.port = port
        lot = random.Random(0)
        words = [lot.randbytes(4).hex() for _ in range(100)]
        #: Values are slices of text that compresses, or of bytes that do not.
        self.pools = [" ".join(lot.choices(words, k=MB // 2)), lot.randbytes(4 * MB).decode(errors="surrogateescape")]
        self.sizes: list[int] = []
        while wanted_bytes > 0:
            (size_max,) = lot.choices(list(SIZE_WEIGHTS), list(SIZE_WEIGHTS.values()))
            self.sizes.append(lot.randrange(size_max))
            wanted_bytes -= self.sizes[-1]
        self.numbers = range(len(self.sizes))
        #: The other keys stay as OLD wrote them, so that the conversion has work.
        self.changing = self.numbers[::3]
        self.versions = [0] * len(self.sizes)
        self.lock = threading.Lock()
        self.is_over = threading.Event()

    def value(self, number: int, version: int) -> str | None:
        """One in eleven versions is a deletion."""
        if version == 0 or (number + version) % 11 == 0:
            return None
        pool = self.pools[number % 2]
        size = self.sizes[number]
        offset = hash((number, version)) % (len(pool) - size)
        return pool[offset : offset + size]

    def call(self, commands: Sequence[Command]) -> list[object]:
        """Repeats the commands until all are acknowledged, so that no outcome stays unknown."""
        deadline = time.monotonic() + PATIENCE_S
        while True:
            try:
                with contextlib.closing(Client(self.port)) as client:
                    return client.pipeline([*commands, ("PING",)])[:-1]  # A kill can cut the last reply short.
            except (OSError, ReplyError):
                if time.monotonic() > deadline or self.is_over.wait(0.02):
                    raise

    def compare(self, numbers: Sequence[int]) -> None:
        replies = self.call([("GET", f"key:{number}") for number in numbers])
        for number, reply in zip(numbers, replies, strict=True):
            if reply != self.value(number, self.versions[number]):
                sys.exit(f"FAILED: key:{number} is not its version {self.versions[number]}, but {reply!a:.60}")

    def check_all(self) -> None:
        for batch in batches(self.numbers):
            with self.lock:
                self.compare(batch)

    def write(self, numbers: Sequence[int]) -> None:
        """Reads each key first, so that no write hides a loss."""
        for batch in batches(numbers):
            with self.lock:
                self.compare(batch)
                commands: list[Command] = []
                for number in batch:
                    self.versions[number] += 1
                    value = self.value(number, self.versions[number])
                    commands.append(("DEL", f"key:{number}") if value is None else ("SET", f"key:{number}", value))
                self.call(commands)

    def keep_writing(self) -> None:
        lot = random.Random(1)
        while not self.is_over.wait(0.05):
            self.write(lot.sample(self.changing, 10))


class Trial:
    def __init__(self, node: Node, data: Data, writer: Future[None]) -> None:
        self.node = node
        self.old = node.binary
        self.data = data
        self.writer = writer

    def check(self, step: str) -> None:
        self.data.check_all()
        if self.writer.done():
            self.writer.result()
        space_mb = sum(self.node.file_sizes()) / MB
        print(f"{step}: right after {sum(self.data.versions)} writes, {space_mb:.0f} MB on disk", flush=True)

    def switch(self, binary: Path) -> None:
        if self.node.binary == self.old:
            # After so many writes, 0.5.0 may give up its stop after 4.5 s, and leave its WAL to the next start.
            self.node.check_running()
            self.node.stop(signal.SIGTERM)
        else:
            self.node.shut_down()
        self.node.binary = binary
        self.node.start()

    def upgrade_held(self, new: Path) -> None:
        self.switch(new)
        wait("NEW says why it does not serve", lambda: "The level is held" in self.node.log.read_text())
        wait("the store opens", lambda: "store_unconverted_bytes" in self.node.metrics())
        self.node.log.write_text("")

    def roll_back(self, old: Path) -> None:
        self.switch(old)
        self.check("rolled back")
        lot = random.Random(2)
        for _ in range(2):
            self.data.write(lot.sample(self.data.changing, len(self.data.changing)))
        self.check("rolled back and overwritten")

    def unconverted(self) -> float:
        return self.node.metrics().get("store_unconverted_bytes", 0)

    def unconverted_after_start(self) -> float:
        wait("the level rises (does NEW support 15?)", lambda: level(self.node) > HELD_LEVEL, pause_s=0.01)
        wait("the store opens", lambda: "store_unconverted_bytes" in self.node.metrics(), pause_s=0.01)
        deadline = time.monotonic() + FINISHED_AFTER_S
        while not (left := self.unconverted()) and time.monotonic() < deadline:
            time.sleep(0.01)
        return left

    def await_progress(self, target_bytes: float) -> float:
        """Returns what is left to convert, once that is at most the target."""
        left = self.unconverted()
        progressed = time.monotonic()
        while left > target_bytes:
            time.sleep(0.02)
            if (now_left := self.unconverted()) < left:
                left = now_left
                progressed = time.monotonic()
            elif time.monotonic() - progressed > PATIENCE_S:
                sys.exit(f"FAILED: the conversion stands still at {now_left / MB:.1f} MB")
        return left

    def kill_while_converting(self, kills: int) -> None:
        """Only the writer checks values between the kills: the conversion would end during a check of all."""
        left = self.unconverted_after_start()
        stride = left / (2 * kills)
        kills_met = 0
        for _ in range(kills):
            before = self.await_progress(max(0, left - stride))
            if not before:
                break
            self.node.stop(signal.SIGKILL)
            self.node.start()
            left = self.unconverted_after_start()
            print(f"killed with {before / MB:.1f} MB to convert, resumed with {left / MB:.1f} MB", flush=True)
            # The piece that was in progress may be lost.
            if left > before + stride / 2:
                sys.exit("FAILED: the conversion has lost its progress")
            kills_met += left > 0
        if not kills_met:
            sys.exit("FAILED: no kill met the conversion; if that was too fast, raise --mb")

    def convert(self, new: Path, kills: int) -> None:
        with SpaceWatch(self.node.directory) as space:
            before = space.latest.total()
            self.upgrade_held(new)
            self.node.cli("level", "release")
            self.kill_while_converting(kills)
            self.check("killed")
            self.await_progress(0)
        print(f"the space was {before / MB:.0f} MB before the conversion, and at most {space.peak.total() / MB:.0f} MB")
        if space.peak.total() > before * GROWTH_MAX + RESERVE_BYTES:
            sys.exit(f"FAILED: the conversion took too much space: {dict(space.peak)}")
        self.check("converted")

    def refuse(self, old: Path, new: Path) -> None:
        node = self.node
        self.switch(old)
        wait("OLD refuses the directory", lambda: node.process.poll() is not None)
        # 101 is a panic, and a negative code a signal.
        if node.process.returncode <= 0 or node.process.returncode == 101:
            sys.exit(f"FAILED: OLD ended with code {node.process.returncode}, which is no refusal")
        print(f"OLD says: {node.log.read_text().splitlines()[-1]}")
        node.binary = new
        node.start()
        if self.unconverted_after_start():
            sys.exit("FAILED: the conversion has begun again")
        node.await_write()
        self.check("refused by OLD")


def level(node: Node) -> int:
    return int(node.metrics().get("feature_level", 0))


def run(node: Node, options: argparse.Namespace) -> None:
    node.await_write()
    wait(f"OLD reaches feature level {HELD_LEVEL}", lambda: level(node) >= HELD_LEVEL)
    if level(node) > HELD_LEVEL:
        sys.exit(f"FAILED: OLD is at feature level {level(node)}, so its files need no conversion")
    data = Data(node.port, options.mb * MB)
    data.write(data.numbers)
    with ThreadPoolExecutor() as threads:
        trial = Trial(node, data, threads.submit(data.keep_writing))
        try:
            trial.check("filled")
            data.call([("ACL", "SETUSER", HOLD_USER, "off")])
            trial.upgrade_held(options.new)
            trial.roll_back(options.old)
            trial.convert(options.new, options.kills)
            trial.refuse(options.old, options.new)
        finally:
            data.is_over.set()
    trial.writer.result()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("old", type=Path, help="the binary that fills the directory")
    parser.add_argument("new", type=Path, help="the one that converts it")
    parser.add_argument("--mb", type=float, default=400, help="the size of the data (default: 400)")
    parser.add_argument("--kills", type=int, default=4, help="kills during the conversion (default: 4)")
    parser.add_argument("--port", type=int, default=17600, help="the node's port (default: 17600)")
    options = parser.parse_args()
    if options.mb < 1 or options.kills < 1:
        parser.error("--mb and --kills have to be at least 1")
    with tempfile.TemporaryDirectory(prefix="conversion-") as home, contextlib.ExitStack() as stack:
        node = Node(options.old, Path(home), options.port, SETTINGS, stack)
        try:
            run(node, options)
        except (SystemExit, Exception):
            print(*node.log.read_text().splitlines()[-20:], sep="\n", file=sys.stderr)
            raise


if __name__ == "__main__":
    main()
