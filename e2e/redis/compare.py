#!/usr/bin/env python3
"""Sends the same random commands to a node and to a Redis 7.4, and compares the answers byte by byte.

    redis-server --port 29379 --bind 127.0.0.1 --save '' --hz 500
    mydatastore lab
    python3 e2e/redis/compare.py [--commands 100000] [--seed 1]

They go in RESP 2 and 3, in pipelines, alone, in transactions and from scripts. It EMPTIES database 12 of both.
Redis 8 works too, but differs from 7.4 in the digits of coordinates and in sorting empty strings.
"""

from __future__ import annotations

import argparse
import random
import re
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent))
from harness import Client
from random_commands import Command, draw, templates_for

DATABASE = "12"
PIPELINE = 20
#: So often all begins anew, in pipelines: else most keys would end up with a wrong type.
EMPTIED_EVERY = 60
SCRIPTS = [
    "return redis.call(unpack(ARGV))",
    "return {redis.pcall(unpack(ARGV))}",
    "redis.setresp(3) return redis.pcall(unpack(ARGV))",
]
#: What else transactions hold.
ASIDES = [
    *(words.split() for words in ["UNWATCH", "PUBLISH c m", "CLIENT SETNAME a", "CLIENT GETNAME", "PUBSUB NUMSUB c"]),
    *(words.split() for words in [f"SELECT {DATABASE}", "SELECT 99", "EVALSHA 0 0", "FCALL none 0", "EVAL return 1"]),
    ["EVAL", "redis.setresp(3) return {true, false, {big_number = '12'}}", "0"],
    ["EVAL", "return {true, false, {verbatim_string = {format = 'md', string = 'x'}}}", "0"],
]
#: How Redis lays a stream out in memory.
LAYOUT = re.compile(rb"(radix-tree-\w+\r\n:)\d+")
#: What Valkey leaves out of errors.
WORDING = re.compile(rb" Please use EVAL\.|(?<=script:) [0-9a-f]{40},")
#: Streams follow Redis 8, whose error for an unbalanced XREAD also names `+`.
LAST_ENTRY = b", '+',"
#: Fields of XINFO STREAM that a node leaves out while they have these values.
UNUSED = {
    b"$%d\r\n%s\r\n:%d\r\n" % (len(name), name, 100 if name.startswith(b"idmp") else 0)
    for name in b"idmp-duration idmp-maxsize pids-tracked iids-tracked iids-added iids-duplicates".split()
}
#: A pending entry ends with its idle time and its delivery count.
IDLE = re.compile(rb"(\*4\r\n\$\d+\r\n\d+-\d+\r\n(?:\*2\r\n\$\d+\r\n.*\r\n)?\$\d+\r\n.*\r\n:)\d+")


class Side:
    """One of the compared servers. Its replies stay bytes, without the parts that may differ."""

    def __init__(self, port: int, protocol: int) -> None:
        self.client = Client(port, login=(), timeout_s=20)
        if self.ask([Command(["HELLO", str(protocol)]), Command(["SELECT", DATABASE])])[1] != b"+OK\r\n":
            sys.exit(f"port {port} has no database {DATABASE}: name that of a single Redis")

    def ask(self, commands: list[Command]) -> list[bytes]:
        self.client.send([command.words for command in commands])
        replies = [self.reply(command.is_unordered).replace(LAST_ENTRY, b"") for command in commands]
        return [WORDING.sub(b"", LAYOUT.sub(rb"\1", reply)) for reply in replies]

    def reply(self, is_unordered: bool) -> bytes:
        line = self.client.input.readline()
        if not line:
            sys.exit("a connection was closed")
        if line[0] in b"$=" and int(line[1:]) >= 0:
            return line + self.client.input.read(int(line[1:]) + 2)
        if line[0] not in b"*~%":
            return line
        items = [self.reply(is_unordered) for _ in range(int(line[1:]) * (2 if line[0] in b"%" else 1))]
        if b"$13\r\nidmp-duration\r\n" in items:
            pairs = [name + value for name, value in zip(items[::2], items[1::2], strict=True)]
            items = [pair for pair in pairs if pair not in UNUSED]
            line = b"%c%d\r\n" % (line[0], len(items) * (1 if line[0] in b"%" else 2))
        return IDLE.sub(rb"\1", line + b"".join(sorted(items) if is_unordered else items))


def is_served(template: str, redis: Side) -> bool:
    """Whether that Redis has the commands of a template. Redis 7.4 lacks those of Redis 8."""
    names = template.lstrip("!~").split()[0].strip("()").split("|")
    infos = redis.ask([Command(["COMMAND", "INFO", name]) for name in names])
    return b"*1\r\n$-1\r\n" not in infos


def templates(server: Side) -> list[str]:
    """Those that this server knows: a line that begins with `@redis7`, `@redis8` or `@valkey` is only for that one."""
    info = server.ask([Command(["INFO", "server"])])[0]
    kind = "@valkey" if b"valkey_version" in info else "@redis8" if b"redis_version:8" in info else "@redis7"
    return templates_for(kind)


def step(known: list[str], lot: random.Random) -> list[Command]:
    """One command: alone, some of its kind in a row, in a transaction, or called by a script."""
    template = lot.choice(known)
    command, way = draw(template, lot), lot.randrange(10)
    if way == 0:
        queued = [command, draw(template, lot), *(Command(words) for words in lot.sample(ASIDES, lot.randint(0, 2)))]
        lot.shuffle(queued)
        return [Command(["MULTI"]), *queued, Command(["EXEC"], command.is_unordered)]
    if way == 1:
        # What is left out of these replies cannot be found once they are sorted.
        script = lot.choice(SCRIPTS[:2] if {"XINFO", "XPENDING", "CLAIM"} & set(command.words) else SCRIPTS)
        # Maps are tables there, whose order is Lua's own.
        return [Command(["EVAL", script, "0", *command.words], command.is_unordered or "setresp" in script)]
    return [command, *(draw(template, lot) for _ in range(3 if way == 2 else 0))]


def is_known(step: list[Command], here: list[bytes], there: list[bytes]) -> bool:
    """Whether the manual names the difference: `BITCOUNT key start`, or arguments checked before the key is read."""
    if b"-ERR syntax error" in b"".join(there) and any(command.words[-3:-2] == ["BITCOUNT"] for command in step):
        return True
    words = {word for command in step for word in command.words}
    is_refused = re.search(rb"-ERR (syntax error|value is not a)", b"".join(here))
    return bool(is_refused and words & {"BITCOUNT", "BITPOS", "INCRBYFLOAT", "LCS"})


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--port", type=int, default=6101, help="of a node, for a single Redis")
    parser.add_argument("--redis-port", type=int, default=29379)
    parser.add_argument("--commands", type=int, default=100_000, help="for each protocol")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    lot, redis = random.Random(options.seed), Side(options.redis_port, 2)
    known = [template for template in templates(redis) if is_served(template, redis)]
    compared, different, excused = 0, 0, 0
    for protocol in (2, 3):
        both = [Side(port, protocol) for port in (options.port, options.redis_port)]
        age, end = 0, compared + options.commands
        while compared < end:
            steps = [] if age else [[Command(["FLUSHDB"])]]
            steps += [step(known, lot) for _ in range(PIPELINE)]
            ours, theirs = (iter(side.ask([command for one in steps for command in one])) for side in both)
            age = (age + 1) % EMPTIED_EVERY
            for one in steps:
                compared += len(one)
                here, there = ([next(side) for _ in one] for side in (ours, theirs))
                if here != there and is_known(one, here, there):
                    excused += 1
                elif here != there:
                    print(f"RESP {protocol} {[command.words for command in one]}\n  here  {here}\n  Redis {there}")
                    # What follows from it says nothing.
                    different, age = different + 1, 0
                    break
    print(f"{compared} commands, {different} answered differently, {excused} more as documented")
    return int(different > 0)


if __name__ == "__main__":
    sys.exit(main())
