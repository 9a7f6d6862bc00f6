#!/usr/bin/env python3
"""Gives the same redis.conf and ACL files to Redis and to a node, and compares what clients may do.

    python3 e2e/redis_conf.py BINARY [--redis redis-server] [--only WORDS]

Both must allow the same. Where a case says so, the node may allow less. Needs Redis 7 or newer with TLS, and openssl.
"""

from __future__ import annotations

import argparse
import contextlib
import hashlib
import os
import ssl
import subprocess
import sys
import tempfile
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

from harness import HTTP_OFFSET, PATIENCE_S, Client, ReplyError, wait

FIRST_PORT = 17379
ALL = "~* &* +@all"
NEW = "#" + hashlib.sha256(b"new").hexdigest()
TLS = "tls-port TLS_PORT\ntls-cert-file HOME/../app.crt\ntls-key-file HOME/../app.key\ntls-ca-cert-file HOME/../app.crt"
COMMANDS = [
    *["GET a", "SET a 1", "GET b", "SET b 1", "COPY a b", "SORT absent BY b*", "PUBLISH jobs 1", "PUBLISH other 1"],
    *["KEYS *", "CONFIG GET timeout", "EVAL redis.call('keys','*') 0", "FLUSHALL", "SELECT 1"],
    *["ACL SETUSER default +flushall", "FLUSHALL SYNC"],
]
#: Versions of Redis disagree about `blocking`.
CATEGORIES = "admin connection dangerous fast keyspace pubsub read scripting slow transaction write"


@dataclass
class Case:
    name: str
    conf: str
    #: `USER PASSWORD`. A client without a login is always tried.
    logins: list[str] = field(default_factory=list)
    files: dict[str, str] = field(default_factory=dict)
    #: Files that are replaced after a first start.
    edits: dict[str, str] = field(default_factory=dict)
    may_allow_less: bool = False


DEFAULTS, APPS = ["default old", "default new"], ["app old", "app new"]
CASES = [
    Case("user default beside requirepass", f"user default on {NEW} {ALL}\nrequirepass old", DEFAULTS),
    Case("user default without a password", f"requirepass old\nuser default on {ALL}", ["default old"]),
    Case("nopass", f"requirepass old\nuser default on nopass {ALL}", ["default old"], may_allow_less=True),
    Case(
        "the last aclfile, in a later dir",
        "requirepass old\naclfile HOME/first\naclfile users\ndir HOME/lib",
        [*DEFAULTS, "app old"],
        {"first": f"user app on >old {ALL}", "lib/users": f"user default on {NEW} {ALL}"},
    ),
    Case("quotes in aclfile", "aclfile HOME/u", ["app old", 'app "old"'], {"u": f'user app on >"old" {ALL}'}),
    Case(
        "wildcards in directories",
        "dir HOME/lib\ninclude */pw.conf\ninclude none*.conf",
        DEFAULTS,
        {"lib/a-b/pw.conf": "requirepass old", "lib/a/pw.conf": "requirepass new", "none.conf": 'requirepass ""'},
    ),
    Case("a carriage return in a comment", "requirepass new\n# was\rrequirepass old", DEFAULTS),
    Case("channels by default", "user app reset on >new +get (+publish)\nacl-pubsub-default allchannels", ["app new"]),
    Case("patterns", "user default off\nuser app on >new %R~a* &jobs +@all -@admin (%W~b +set)", ["app new"]),
    Case(
        "rename-command",
        f'rename-command FLUSHALL ""\nrename-command config x\nrename-command KEYS ""\nuser app on >new ({ALL})',
        ["app new"],
    ),
    Case(
        "users deleted and changed",
        "aclfile HOME/u",
        [*APPS, "former old"],
        {"u": f"user app on >old {ALL}\nuser former on >old {ALL}"},
        {"u": "user app on >new ~a +get"},
    ),
    Case("a self-signed client certificate", f"{TLS}\nrequirepass old\nuser app on >new {ALL}", ["app new"]),
]


def works(action: Callable[..., object], *arguments: object) -> bool:
    try:
        action(*arguments)
    except (OSError, ReplyError):
        return False
    return True


@contextlib.contextmanager
def serving(program: list[str], home: Path, port: int, files: dict[str, str]) -> Iterator[None]:
    for name, text in files.items():
        (home / name).parent.mkdir(parents=True, exist_ok=True)
        (home / name).write_text(text.replace("TLS_PORT", str(port + 1)).replace("HOME", str(home)) + "\n")
    log, command = home / "log", [*program, str(home / "redis.conf")]
    with log.open("wb") as output:
        server = subprocess.Popen(command, cwd=home, env={"PATH": os.environ["PATH"]}, stdout=output, stderr=output)

    def is_ready() -> bool:
        if server.poll() is not None:
            sys.exit(f"FAILED: {program[0]} has ended:\n{log.read_text()}")
        return any(words in log.read_text() for words in ("Ready to accept", "REDIS_URL="))

    try:
        wait(f"{program[0]} starts", is_ready)
        yield
    finally:
        server.kill()
        server.wait()


def allowed(port: int, tls: ssl.SSLContext | None, login: str) -> list[str]:
    with contextlib.suppress(OSError, ReplyError), contextlib.closing(Client(port, login.split(), tls)) as client:
        return [command for command in COMMANDS if works(client.pipeline, [command.split()])]
    return []


def access(program: list[str], home: Path, port: int, case: Case) -> set[str]:
    """Each command that works, with its connection and its login."""
    files = {"redis.conf": f'port {port}\nbind 127.0.0.1\nsave ""\n{case.conf}', **case.files}
    if case.edits:
        with serving(program, home, port, files):
            files = case.edits
    ways: dict[str, tuple[int, ssl.SSLContext | None]] = {"plain": (port, None)}
    anonymous, certified = (ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT) for _ in range(2))
    if TLS in case.conf:
        for context in (anonymous, certified):
            context.load_verify_locations(home.parent / "app.crt")
        certified.load_cert_chain(home.parent / "app.crt", home.parent / "app.key")
        ways |= {"plain on tls-port": (port + 1, None), "TLS": (port + 1, anonymous), "mTLS": (port + 1, certified)}
    with serving(program, home, port, files):
        attempts = [(way, login) for way in ways for login in ["", *case.logins]]
        found = {f"{way} [{login}] {command}" for way, login in attempts for command in allowed(*ways[way], login)}
        if TLS in case.conf and "start" in program:
            handlers = urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=certified)
            url = f"https://127.0.0.1:{port + 1 + HTTP_OFFSET}"
            get = urllib.request.build_opener(*handlers).open
            get(f"{url}/health", None, PATIENCE_S)
            found |= {"HTTP without a password"} if works(get, f"{url}/v1/users", None, PATIENCE_S) else set()
        return found


def categories(program: list[str], home: Path, port: int) -> dict[str, set[str]]:
    """The categories of each command, which decide what rules such as `+@read` and `-@dangerous` allow."""
    found: dict[str, set[str]] = {}
    files = {"redis.conf": f"port {port}\nbind 127.0.0.1"}
    with serving(program, home, port, files), contextlib.closing(Client(port, [])) as client:
        for category in CATEGORIES.split():
            for command in client.pipeline([("ACL", "CAT", category)])[0]:
                found.setdefault(command, set()).add(category)
    return found


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--redis", default="redis-server")
    parser.add_argument("--only", default="", help="run the cases with these words in their name")
    options = parser.parse_args()
    redis, node = [options.redis], [str(options.binary.resolve()), "start"]
    with tempfile.TemporaryDirectory(prefix="mds-conf-") as folder, ThreadPoolExecutor(3) as pool:
        work = Path(folder)
        request = "req -x509 -newkey rsa:2048 -nodes -subj /CN=app -addext subjectAltName=IP:127.0.0.1"
        command = ["openssl", *request.split(), "-keyout", "app.key", "-out", "app.crt"]
        subprocess.run(command, cwd=work, check=True, capture_output=True)

        def differences(case: Case) -> list[str]:
            port = FIRST_PORT + 2 * CASES.index(case)
            theirs = access(redis, work / f"redis-{port}", port, case)
            ours = access(node, work / f"node-{port}", port, case)
            print(f"{case.name}: Redis allows {len(theirs)} commands, the node {len(ours)}", flush=True)
            less = [] if case.may_allow_less else [f"{case.name}: only Redis allows {it}" for it in theirs - ours]
            return less + [f"{case.name}: only the node allows {it}" for it in ours - theirs]

        cases = [case for case in CASES if options.only in case.name]
        failures = [line for lines in pool.map(differences, cases) for line in lines]
        there, here = categories(redis, work / "redis", FIRST_PORT), categories(node, work / "node", FIRST_PORT)
        shared = there.keys() & here.keys()
        failures += [f"{it} is in {here[it]}, but in Redis in {there[it]}" for it in shared if here[it] != there[it]]
    print("\n".join(f"FAILED: {it}" for it in sorted(failures)) or f"ok, also the categories of {len(shared)} commands")
    return bool(failures)


if __name__ == "__main__":
    sys.exit(main())
