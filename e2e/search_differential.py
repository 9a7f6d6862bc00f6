#!/usr/bin/env python3
"""Compares generated queries and JSON commands with a Redis that has the search and JSON modules.

    e2e/search_differential.py PORT REDIS_PORT [--seed N] [--count N] [--dialect N]

Both servers run on this machine, and their database 0 is flushed. The generator avoids the
differences that docs/reference/search.md lists.
"""

import argparse
import json
import random
import struct
import sys
from typing import Any

from harness import Client, ReplyError

WORDS = [
    r"run",
    r"runs",
    r"running",
    r"runner",
    r"tea",
    r"teas",
    r"green",
    r"dying",
    r"die",
    r"skies",
    r"sky",
    r"the",
    r"of",
    r"ann\-1",
    r"a\.b",
    r"snake_case",
    r"42",
    r"über",
    r"Cats",
    r"cat",
]
TAGS = ["red", "Red", "reddish", "new york", "a-b", "x@y.z", "7", "the", "über"]
SCHEMA = {
    "t": "TEXT",
    "u": "TEXT",
    "g": "TAG INDEXMISSING",
    "c": "TAG CASESENSITIVE",
    "n": "NUMERIC",
    "v": "VECTOR FLAT 6 TYPE FLOAT32 DIM 20 DISTANCE_METRIC {metric}",
}
SEGMENTS = [
    ".a",
    ".b",
    ".c",
    "..a",
    ".*",
    "[*]",
    "[0]",
    "[-1]",
    "[1:]",
    "[:2]",
    "[0,2]",
    "['a','b']",
    "[?(@>1)]",
    "[?(@.a==1||@.b=='x')]",
    "[?(@.a)]",
]
JSON_COMMANDS = [
    "GET",
    "TYPE",
    "DEL",
    "TOGGLE",
    "NUMINCRBY 2",
    "NUMMULTBY 1.5",
    "STRLEN",
    'STRAPPEND "y"',
    "ARRLEN",
    "ARRAPPEND V",
    "ARRINDEX V I I",
    "ARRPOP I",
    "ARRTRIM I I",
    "ARRINSERT 0 V",
    "OBJKEYS",
    "OBJLEN",
    "RESP",
    "SET V",
    "SET V NX",
    "SET V XX",
    "MERGE V",
    "CLEAR",
]


class Generator(random.Random):
    def vector(self) -> list[float]:
        return [self.gauss(0, 1) for _ in range(20)]

    def text(self) -> str:
        words = self.sample(WORDS, 5)
        count = self.choice([1, 2, 4, 70])
        # Redis would let a phrase run from the end of one field into the next.
        return "".join(self.choice(words) + self.choice([" ", " ", ", ", "-", "."]) for _ in range(count)) + "end"

    def write(self) -> list[Any]:
        key = f"d{self.randrange(120)}"
        fields: dict[str, Any] = {"t": self.text(), "u": self.text(), "n": self.randint(-9, 9) / 2}
        fields |= {"g": self.sample(TAGS, 2), "c": self.choice(TAGS), "v": self.vector()}
        del fields[self.choice(list(fields))]
        if self.random() < 0.1:
            return self.choice([["DEL", key], ["HDEL", key, "g"], ["UNLINK", key]])
        if self.random() < 0.5:
            return ["JSON.SET", key, "$", json.dumps(fields)]
        if "g" in fields:
            fields["g"] = ", ".join(fields["g"])
        if "v" in fields:
            fields["v"] = struct.pack("20f", *fields["v"])
        return ["HSET", key, *(part for pair in fields.items() for part in pair)]

    def tag(self) -> str:
        return "".join(letter if letter.isalnum() else "\\" + letter for letter in self.choice(TAGS))

    def clause(self) -> str:
        first, second = self.sample([word for word in WORDS if word not in ("the", "of")], 2)
        phrase = " ".join(self.sample(["run", "tea", "green", "cats"], self.randint(1, 2)))
        words = [first, f"({first} the {second})", f"({first}|{second})", f'"{phrase}"']
        text = self.choice([*words, *words, "ru*", r"ann\-*", "(*ing)", "(*nn*)"])
        low = self.choice(["-inf", "-2", "(-2", "0", "(0"])
        high = self.choice(["+inf", "0.5", "(3", "3"])
        tags = [f"@g:{{{self.tag()}}}", f"@c:{{{self.tag()} | {self.tag()}}}", "@g:{re*}", "@c:{*ed}", "@g:{*ork*}"]
        return self.choice([text, f"@t:{text}", f"@t|u:{text}", f"@n:[{low} {high}]", *tags])

    def query(self, depth: int) -> str:
        if depth == 0 or self.random() < 0.3:
            return self.clause()
        form = self.choice(["{} {}", "{} | {}", "({}) ({})", "({}) | ({})", "-({})", "({}) -({})"])
        return form.format(self.query(depth - 1), self.query(depth - 1))

    def value(self, depth: int) -> Any:
        if depth == 0 or self.random() < 0.2:
            return self.choice([0, 1, 2, 2.5, "x", "é", True, None])
        if self.random() < 0.5:
            return [self.value(depth - 1) for _ in range(self.randrange(4))]
        return {name: self.value(depth - 1) for name in self.sample("abc", self.randrange(4))}

    def json_command(self) -> list[Any]:
        name, *operands = self.choice(JSON_COMMANDS).split()
        segments = SEGMENTS
        if name not in ("GET", "TYPE", "STRLEN", "ARRLEN", "ARRINDEX", "OBJKEYS", "OBJLEN", "RESP"):
            segments = [segment for segment in SEGMENTS if "?" not in segment and ".." not in segment]
        if "NX" in operands:
            segments = [".a", ".b", ".c"]
        path = self.choice(["$", "$", ""]) + "".join(self.choices(segments, k=self.randint(1, 2)))
        drawn = ({"V": json.dumps(self.value(1)), "I": self.randint(-4, 4)}.get(word, word) for word in operands)
        return [f"JSON.{name}", "j", path, *drawn]


def ask(server: Client, *command: Any) -> Any:
    server.send([[word.decode(errors="surrogateescape") if isinstance(word, bytes) else word for word in command]])
    reply = server.reply()
    if isinstance(reply, ReplyError):
        return "refused" if "DIALECT 1" in str(reply) else "error"
    return reply


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("ports", type=int, nargs=2)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--count", type=int, default=2000)
    parser.add_argument("--dialect", type=int, default=2)
    options = parser.parse_args()
    generator = Generator(options.seed)
    servers = [Client(port, login=()) for port in options.ports]
    differences = 0
    rejected = 0

    def both(*command: Any) -> list[Any]:
        return [ask(server, *command) for server in servers]

    def compare(what: str, ours: Any, theirs: Any) -> None:
        nonlocal differences
        if ours not in (theirs, "refused"):
            differences += 1
            print(f"{what}: {str(ours)[:70]} instead of {str(theirs)[:70]}")

    both("FLUSHDB")
    for on, root in ("HASH", ""), ("JSON", "$."):
        schema = " ".join(f"{root}{name} AS {name} {kind}" for name, kind in SCHEMA.items())
        schema = schema.format(metric=generator.choice(["L2", "IP", "COSINE"]))
        if both("FT.CREATE", on, "ON", on, "PREFIX", 1, "d", "SCHEMA", *schema.split()) != ["OK", "OK"]:
            sys.exit("a server cannot create the index")
    for _ in range(200):
        both(*generator.write())
    for _ in range(options.count):
        both(*generator.write())
        query = generator.query(2)
        rest: list[Any] = ["NOCONTENT", "LIMIT", 0, 1000, "DIALECT", options.dialect]
        if options.dialect == 2 and generator.random() < 0.2:
            query = f"({query})=>[KNN 3 @v $v]"
            rest += ["PARAMS", 2, "v", struct.pack("20f", *generator.vector())]
        index = generator.choice(["HASH", "JSON"])
        replies = both("FT.SEARCH", index, query, *rest)
        if replies[1] == "error":
            rejected += 1
            continue
        compare(f"{index} {query}", *(sorted(map(str, keys)) if isinstance(keys, list) else keys for keys in replies))

        document = json.dumps({"a": generator.value(2), "b": generator.value(2)}, separators=(",", ":"))
        both("JSON.SET", "j", "$", document)
        command = generator.json_command()
        compare(f"{command} on {document}", *zip(both(*command), map(json.loads, both("JSON.GET", "j")), strict=True))
    print(f"Redis has rejected {rejected} queries")
    print(f"{differences} differences in {options.count} queries and as many JSON commands")
    return int(differences > 0)


if __name__ == "__main__":
    sys.exit(main())
