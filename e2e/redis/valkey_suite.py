#!/usr/bin/env python3
"""Runs Valkey's own test suite against the single-Redis port, and counts the tests that pass.

    python3 e2e/redis/valkey_suite.py VALKEY_SOURCE [UNIT ...] [--binary target/release/mydatastore] [--logs DIR]

VALKEY_SOURCE is an unpacked source archive of Valkey, which is not changed. `tclsh` must be installed. Each unit,
such as `type/list`, runs in the suite's mode for external servers, against a new node on loopback.

Some tests fail by design: docs/reference/redis-compatibility.md has the causes. The exit code is 1 if a unit ends
early, or if fewer tests of all units pass than are known to.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import re
import select
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

#: The units about commands. The others test Valkey's process: its files, memory allocator, threads and listeners.
UNITS = [
    "acl", "acl-v2", "bitfield", "bitops", "commandlog", "dump", "expire", "functions", "geo", "hashexpire",
    "hyperloglog", "info-command", "introspection", "introspection-2", "keyspace", "latency-monitor", "multi", "other",
    "pause", "protocol", "pubsub", "pubsubshard", "quit", "scan", "scripting", "slowlog", "sort", "tracking",
    "type/hash", "type/incr", "type/list", "type/list-2", "type/list-3", "type/set", "type/stream",
    "type/stream-cgroups", "type/string", "type/zset",
]
#: Of these units in Valkey 9.1.2. It leaves room for the tests that pass only on an idle machine.
PASSED_MIN = 2_350
#: The suite skips these units on external servers, because they need a new one. So many of their blocks run here.
NEED_A_NEW_SERVER = {"acl": 1, "acl-v2": 2, "pubsubshard": 1}
SKIPPED_TAGS = ["needs:debug", "needs:repl", "needs:save", "needs:pfdebug", "repl", "slow", "ipv6"]
#: Its hundreds of thousands of round trips take minutes.
SKIPPED_TEST = "XDEL fuzz test"
#: A unit that prints nothing for so long is ended.
SILENCE_SECONDS = 300
START_SECONDS = 60
#: Keeps a failure from spreading to later tests. A read fails if no reply comes within 30 s. After a failed test, open
#: transactions, watches, pauses and unread replies are discarded, and the suite's database is selected again.
ISOLATION = r"""
rename ::valkey::valkey_read_reply ::valkey::read_reply_without_timeout
proc ::valkey::valkey_read_reply {id fd} {
    if {[chan pending input $fd] == 0 && $::valkey::blocking($id)} {
        fileevent $fd readable {set ::is_readable 1}
        set timer [after 30000 {set ::is_readable 0}]
        vwait ::is_readable
        after cancel $timer
        fileevent $fd readable {}
        if {!$::is_readable} { error "assertion:no reply within 30 s" }
    }
    read_reply_without_timeout $id $fd
}
proc drain client {
    $client readraw 0
    $client deferred 0
    $client write "DISCARD\r\nUNWATCH\r\nCLIENT UNPAUSE\r\nend-of-test\r\n"
    $client flush
    while {![catch {$client read} reply] || ![string match *end-of-test* $reply]} {
        if {[regexp {^(assertion|I/O error)} $reply] || [incr replies] > 100000} { error $reply }
    }
}
rename test test_without_isolation
proc test args {
    set failed $::num_failed
    uplevel 1 [list test_without_isolation {*}$args]
    if {$::num_failed == $failed || [llength $::servers] == 0} return
    foreach {id deferred} [array get ::valkey::deferred] {
        if {!$deferred} { catch {drain ::valkey::valkeyHandle$id} }
    }
    if {[catch {drain [srv client]}]} { catch reconnect }
    catch {r select 9}
}
"""


def ask(port: int, command: str) -> bytes:
    """The start of the reply to an inline command; empty if there is none."""
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port), timeout=5) as connection:
        connection.sendall(f"{command}\r\n".encode())
        return connection.recv(1024)
    return b""


@contextlib.contextmanager
def running(command: list[str], folder: Path, output: int) -> Iterator[subprocess.Popen[bytes]]:
    """A process that ends, with its children, when the block ends."""
    environment = {**os.environ, "TERM": "dumb"}
    process = subprocess.Popen(
        command, cwd=folder, env=environment, stdout=output, stderr=subprocess.STDOUT, start_new_session=True
    )
    try:
        yield process
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def prepare(source: Path, folder: Path) -> None:
    """Copies the suite to `folder`, and adapts the copy."""
    shutil.copytree(source / "tests", folder / "tests")
    with (folder / "tests/support/test.tcl").open("a") as file:
        file.write(ISOLATION)
    for unit, blocks in NEED_A_NEW_SERVER.items():
        path = folder / f"tests/unit/{unit}.tcl"
        path.write_bytes(path.read_bytes().replace(b' external:skip"}}', b'"}}', blocks))
    # The suite insists on this file, but does not run it.
    (folder / "src").mkdir()
    (folder / "src/valkey-server").touch(mode=0o700)


def run_unit(unit: str, binary: Path, port: int, folder: Path) -> str:
    """What the suite prints for a unit."""
    tags = " ".join(f"-{tag}" for tag in SKIPPED_TAGS)
    suite = ["tclsh", "tests/test_helper.tcl", "--host", "127.0.0.1", "--port", str(port), "--single", f"unit/{unit}"]
    suite += ["--clients", "1", "--durable", "--ignore-encoding", "--ignore-digest", "--no-latency", "--tags", tags]
    suite += ["--skiptest", SKIPPED_TEST]
    with (
        tempfile.TemporaryDirectory() as data,
        running([str(binary), "start", "--port", str(port), "--dir", data], folder, subprocess.DEVNULL) as node,
    ):
        deadline = time.monotonic() + START_SECONDS
        while not ask(port, "DEL ready").startswith(b":"):
            if node.poll() is not None or time.monotonic() > deadline:
                sys.exit(f"`{binary} start --port {port}` does not serve")
            time.sleep(0.1)
        with running(suite, folder, subprocess.PIPE) as tests:
            assert tests.stdout
            printed = b""
            while select.select([tests.stdout], [], [], SILENCE_SECONDS)[0]:
                if not (more := os.read(tests.stdout.fileno(), 65536)):
                    break
                printed += more
            return printed.decode(errors="replace")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("source", type=Path, metavar="VALKEY_SOURCE")
    parser.add_argument("units", nargs="*", metavar="UNIT", default=UNITS)
    parser.add_argument("--binary", type=Path, default=Path("target/release/mydatastore"))
    parser.add_argument("--port", type=int, default=16379)
    parser.add_argument("--logs", type=Path, help="keep the output of each unit in this directory")
    options = parser.parse_args()
    if not (options.source / "tests/test_helper.tcl").is_file():
        parser.error(f"{options.source} has no tests/test_helper.tcl")
    if not options.binary.is_file():
        parser.error(f"{options.binary} does not exist: build it, or use --binary")
    if ask(options.port, "PING"):
        parser.error(f"another server listens on port {options.port}, and the suite would empty it: use --port")
    passed_in_all = run_in_all = 0
    ended_early = []
    with tempfile.TemporaryDirectory() as folder:
        prepare(options.source, Path(folder))
        for unit in options.units:
            printed = run_unit(unit, options.binary.resolve(), options.port, Path(folder))
            if options.logs:
                options.logs.mkdir(parents=True, exist_ok=True)
                (options.logs / f"{unit.replace('/', '-')}.log").write_text(printed)
            passed = len(re.findall(r"^\[ok\]", printed, re.MULTILINE))
            run = passed + len(re.findall(r"^\[err\]", printed, re.MULTILINE))
            print(f"{unit:22}{passed:5} of {run:4}", flush=True)
            if "The End" not in printed:
                print(printed[-2000:], flush=True)
                ended_early.append(unit)
            passed_in_all += passed
            run_in_all += run
    print(f"{'all':22}{passed_in_all:5} of {run_in_all:4}")
    if ended_early:
        sys.exit(f"FAILED: ended early: {', '.join(ended_early)}")
    passed_min = PASSED_MIN if options.units == UNITS else 1
    if passed_in_all < passed_min:
        sys.exit(f"FAILED: {passed_in_all} tests have passed, and at least {passed_min} should")


if __name__ == "__main__":
    main()
