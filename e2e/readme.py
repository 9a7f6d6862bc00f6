#!/usr/bin/env python3
"""Runs the shell blocks of the README from top to bottom, as printed, and checks the results that it states.

    python3 e2e/readme.py BINARY

It also runs the two recipes of docs/start.md that three hosts need, and the commands in the table "How it works".

A comment that begins with a quotation states a part of its command's output. `cargo` stands for the binary and runs no
tests, and `scp` copies between the hosts' directories. A block that this script does not know fails it. It needs
HAProxy, redis-cli, openssl, and what hosts.py needs.
"""

from __future__ import annotations

import argparse
import contextlib
import functools
import os
import re
import shlex
import signal
import subprocess
import sys
import urllib.request
from pathlib import Path

from harness import PATIENCE_S, Client, wait
from hosts import Host, network

README = Path(__file__).resolve().parents[1] / "README.md"
GUIDE = README.parent / "docs/start.md"
#: How each block begins, in the order of the README.
BEGINNINGS = ("cargo run", "cargo install", "cd ~/db", "mydatastore lab", "redis-cli -p")
#: A stated result with these words may take several attempts.
DELAYED = "after a moment"

CARGO = """#!/bin/sh -e
case "$*" in
    "run --release -- "*) shift 3; exec "$E2E_BINARY" "$@" ;;
    "test-database") ;;
    "install --locked --path crates/server") mkdir -p ~/.cargo/bin; ln -s "$E2E_BINARY" ~/.cargo/bin/mydatastore ;;
    *) echo "e2e/readme.py does not know: cargo $*" >&2; exit 1 ;;
esac
"""
SCP = """#!/bin/sh -e
path() { case $1 in *:*) echo "$HOME/../${1%%:*}/${1#*:}" ;; *) echo "$1" ;; esac; }
[ $# = 3 ]
cp "$1" "$(path "$2")" "$(path "$3")"
"""


def blocks_of(page: Path) -> list[list[str]]:
    """The lines of each block."""
    return [text.splitlines() for text in re.findall(r"^ *```.*\n((?s:.*?))^ *```", page.read_text(), re.MULTILINE)]


def block_of_the_guide(beginning: str) -> list[str]:
    found = [block for block in blocks_of(GUIDE) if block[0].startswith(beginning)]
    if len(found) != 1:
        sys.exit(f"FAILED: {GUIDE.name} has {len(found)} blocks that begin with: {beginning}")
    return found[0]


def commands_of_the_table() -> list[tuple[str, bool]]:
    """Each command, and whether the README says that it works only after a moment."""
    table = README.read_text().partition(stated("| `mydatastore ...` | Chapter |\n"))[2].partition("\n\n")[0]
    _rule, *rows = table.splitlines()
    cells = "".join(row.split("|")[3] for row in rows)
    return [(f"mydatastore {words}", DELAYED in before) for before, words in re.findall("([^`]*)`(.*?)`", cells)]


def blocks_of_the_readme() -> list[list[str]]:
    blocks = blocks_of(README)
    if len(blocks) != len(BEGINNINGS):
        sys.exit(f"FAILED: the README has {len(blocks)} blocks, and this script knows {len(BEGINNINGS)}")
    for block, beginning in zip(blocks, BEGINNINGS, strict=True):
        if not block[0].startswith(beginning):
            sys.exit(f"FAILED: this script does not know the block that begins with: {block[0]}")
    return blocks


def stated(text: str) -> str:
    """Returns the text, which the README has to contain."""
    if text not in README.read_text():
        sys.exit(f"FAILED: the README no longer says: {text}")
    return text


class User:
    """Somebody at a terminal of a host, with an empty home directory and no installed `mydatastore`."""

    def __init__(self, host: Host, path: str) -> None:
        self.host = host
        self.environment = f"HOME={host.root} PATH={shlex.quote(f'{host.root}/.cargo/bin:{path}')}"

    def shell(self, script: str) -> str:
        return f"env {self.environment} sh -ec {shlex.quote(script)}"

    def run(self, lines: list[str]) -> str:
        return self.host.run(self.shell("\n".join(["umask 022", *lines])))

    def run_and_check(self, lines: list[str]) -> None:
        """Runs each line in a shell of its own, and compares its output with its comment."""
        for line in lines:
            result = re.search(r' # "(.*?)"(.*)', line)
            if not result:
                self.run([line])
            elif DELAYED in result[2]:
                wait(line, functools.partial(self.prints, line, result[1]))
            elif result[1] not in (output := self.run([line])):
                sys.exit(f"FAILED: {line}\nprinted: {output}")

    def prints(self, line: str, text: str) -> bool:
        return text in self.run([line])

    def leave_running(self, lines: list[str]) -> subprocess.Popen[bytes]:
        """Runs a block whose last command does not return."""
        self.host.log.write_text("")
        return self.host.spawn(self.shell("\n".join([*lines[:-1], f"exec {lines[-1]}"])))

    def await_output(self, text: str) -> None:
        wait(f"{self.host.name} prints {text!r}", lambda: text in self.host.log.read_text(), patience_s=180)


def press_ctrl_c(process: subprocess.Popen[bytes]) -> None:
    process.send_signal(signal.SIGINT)
    if code := process.wait(PATIENCE_S):
        sys.exit(f"FAILED: exit code {code} after Ctrl-C")


def await_web_ui() -> None:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    request = urllib.request.Request(stated("http://127.0.0.1:8101/"), headers={"Accept": "text/html"})
    wait("the web UI", lambda: b"<html" in opener.open(request, timeout=PATIENCE_S).read())


def try_one_node(user: User, block: list[str]) -> None:
    start, *others = block
    node = user.leave_running([start])
    user.await_output(stated("redis://127.0.0.1:6379"))
    with contextlib.closing(Client(6379, login=())) as client:
        assert client.pipeline([("SET", "first", 1)]) == ["OK"]
    await_web_ui()
    press_ctrl_c(node)
    user.run_and_check(others)


def try_three_hosts(app: User, admins: list[User], secrets: list[str], start: list[str], proxy: list[str]) -> None:
    first, second, _ = admins
    first.run(secrets)
    nodes = [admin.leave_running(start) for admin in admins]
    for admin in admins:
        admin.await_output(stated("3 nodes, 3 copies of each key"))
        for name in ("token", "password"):
            assert (admin.host.root / "db" / name).stat().st_mode & 0o077 == 0, f"others can read {name}"
    app.run_and_check(proxy)
    password = (app.host.root / "password").read_text().strip()

    def has_greeting() -> bool:
        with contextlib.closing(Client(6379, login=(password,))) as client:
            return client.pipeline([("GET", "greeting")]) == ["hello"]

    stated("Any one host may now fail")
    nodes[0].kill()
    nodes[0].wait()
    wait("the key outlives db1", has_greeting)
    first.run(["rm -r ~/db/data"])
    nodes[0] = first.leave_running(start)
    first.await_output("3 nodes, 3 copies of each key")
    nodes[1].kill()
    wait(f"the key outlives {second.host.name} too, after db1 has come back empty", has_greeting)
    for node in nodes:
        node.kill()


def try_the_lab(user: User, start: list[str], experiment: list[str]) -> None:
    lab = user.leave_running(start)
    user.await_output(stated("ready: 3 of 3 nodes"))
    await_web_ui()
    user.run_and_check(experiment)
    for command, is_delayed in commands_of_the_table():
        if is_delayed:
            wait(command, functools.partial(user.run, [command]), pause_s=0.5)
        else:
            user.run([command])
    press_ctrl_c(lab)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    args = parser.parse_args()
    first_node, install, start, lab, experiment = blocks_of_the_readme()
    secrets = block_of_the_guide("mkdir ~/db")
    proxy = block_of_the_guide("scp -p db1:")
    path = os.environ["PATH"]
    with network(args.binary) as (app, hosts):
        # The README has to pass the password itself.
        del os.environ["MYDATASTORE_PASSWORD"]
        os.environ["E2E_BINARY"] = str(args.binary.resolve())
        stand_ins = app.root.parent / "stand-ins"
        stand_ins.mkdir()
        for name, script in (("cargo", CARGO), ("scp", SCP)):
            (stand_ins / name).write_text(script)
            (stand_ins / name).chmod(0o755)
        user, *admins = (User(host, f"{stand_ins}:{path}:/usr/sbin") for host in (app, *hosts))

        try_one_node(user, first_node)
        for each in (user, *admins):
            each.run(install)
        try_three_hosts(user, admins, secrets, start, proxy)
        try_the_lab(user, lab, experiment)
    print("the README works as printed")


if __name__ == "__main__":
    main()
