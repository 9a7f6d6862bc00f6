#!/usr/bin/env python3
"""Compares generated queries and JSON commands with a Redis that has the search and JSON modules.

    e2e/search_differential.py PORT REDIS_PORT [--seed N] [--count N] [--dialect N ...]

Both servers run on this machine, and their database 0 is flushed. The generator avoids the
differences that docs/reference/search.md lists. MyDataStore may refuse a query, and the last
lines count those.
"""

import argparse
import json
import random
import re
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
# What people type into a search box. Documents have it too.
TYPED = [
    *["gpt-4", "gpt-3.5", "gpt-4o", "user-1", "user-2", "green-tea", "2024-01-15", "550e8400-e29b-41d4"],
    *["1", "4", "-4", r"\-4", "+4", "3.5", r"3\.5", "1,000", "1e-5", "v1.2.3"],
    *["ann.lee@example.com", r"ann\@example\.com", "auth0|12ab", "o'neil", "cats'", "c++", "tea/sky", "n=1", "tea?"],
    *["$4", "#tea", "42%", "tea:green"],
]
ALL_WORDS = " ".join([*WORDS, *TYPED, "end"])
REFUSALS = ["is ambiguous in DIALECT 1", "within the clause of another", "needs a backslash", "fuzzy search"]
# RediSearch 2.10 loses the alternatives after a stop word, as in `x|of|y`.
STOP_WORD_IN_UNION = re.compile(r"\b(the|of)\W*\|")
# In a phrase, it misses a word with an escape, and may take a repeated word for a single one.
MISREAD_IN_PHRASE = re.compile(r"\\|\b(\w+)\b.*\b\1\b", re.IGNORECASE)
TAGS = ["red", "Red", "reddish", "new york", "a-b", "x@y.z", "7", "the", "über", "user-1", "new.york", "red!", "3.5"]
SCHEMA = {
    "t": "TEXT",
    "u": "TEXT",
    "g": "TAG INDEXMISSING",
    "c": "TAG CASESENSITIVE",
    "n": "NUMERIC",
    "m": "NUMERIC",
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
        words = self.sample(WORDS, 4) + self.sample(TYPED, 2)
        count = self.choice([1, 2, 4, 70])
        # Redis would let a phrase run from the end of one field into the next.
        return "".join(self.choice(words) + self.choice([" ", " ", ", ", "-", "."]) for _ in range(count)) + "end"

    def write(self) -> list[Any]:
        key = f"d{self.randrange(120)}"
        fields: dict[str, Any] = {"t": self.text(), "u": self.text(), "n": self.randint(-9, 9) / 2}
        fields |= {"g": self.sample(TAGS, self.randint(1, 3)), "c": self.choice(TAGS), "v": self.vector()}
        del fields[self.choice(list(fields))]
        if self.random() < 0.1:
            return self.choice([["DEL", key], ["HDEL", key, "g"], ["UNLINK", key]])
        if self.random() < 0.5:
            return ["JSON.SET", key, "$", json.dumps(fields | {"m": self.sample(range(4), self.randint(1, 2))})]
        if "g" in fields:
            fields["g"] = ", ".join(fields["g"])
        if "v" in fields:
            fields["v"] = struct.pack("20f", *fields["v"])
        return ["HSET", key, *(part for pair in fields.items() for part in pair)]

    def tag(self) -> str:
        if self.random() < 0.1:
            return self.choice(TAGS)
        return "".join(letter if letter.isalnum() else "\\" + letter for letter in self.choice(TAGS))

    def typed(self) -> str:
        words = [self.choice(self.choice([WORDS, TYPED])) for _ in range(self.randint(1, 3))]
        text = self.choice([" ", " ", ", ", "|", " -"]).join(words)
        forms = ["{}", "{}", "({})", "'{}'", "{} ru*", "{} *ing"]
        if not MISREAD_IN_PHRASE.search(text):
            forms.append('"{}"')
        return self.choice(forms).format(text)

    def clause(self) -> str:
        first, second = self.sample([word for word in WORDS if word not in ("the", "of")], 2)
        phrase = " ".join(self.sample(["run", "tea", "green", "cats"], self.randint(1, 2)))
        words = [first, f"({first} the {second})", f"({first}|{second})", f'"{phrase}"']
        text = self.choice([*words, *words, "ru*", r"ann\-*", "(*ing)", "(*nn*)"])
        if self.random() < 0.5:
            return self.choice(["", "", "@t:", "@u:"]) + self.typed()
        low = self.choice(["-inf", "-2", "(-2", "0", "(0"])
        high = self.choice(["+inf", "0.5", "(3", "3"])
        tags = [f"@g:{{{self.tag()}}}", f"@c:{{{self.tag()} | {self.tag()}}}", "@g:{re*}", "@c:{*ed}", "@g:{*ork*}"]
        return self.choice([text, f"@t:{text}", f"@t|u:{text}", f"@{self.choice('nm')}:[{low} {high}]", *tags])

    def query(self, depth: int) -> str:
        if depth == 0 or self.random() < 0.3:
            return self.clause()
        form = self.choice(["{} {}", "{} | {}", "({}) ({})", "({}) | ({})", "-({})", "({}) -({})", "-{}", "({} ~{})"])
        return form.format(self.query(depth - 1), self.query(depth - 1))

    def steps(self) -> list[str]:
        field, other = self.sample(["@g", "@c", "@n", "@m"], 2)
        reducer = self.choice(["COUNT 0", "SUM 1 @n", "MIN 1 @n", "MAX 1 @n", f"COUNT_DISTINCT 1 {other}"])
        forms = [
            f"GROUPBY 1 {field} REDUCE {reducer} AS r",
            f"GROUPBY 2 {field} {other} REDUCE COUNT 0 AS r FILTER @r>1",
            f"LOAD 1 {field} GROUPBY 1 {field} REDUCE {reducer}",
            f"LOAD 2 {field} {other}",
            f"SORTBY 2 {field} {self.choice(['ASC', 'DESC'])} MAX 5",
        ]
        return self.choice(forms).split()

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
        return "refused" if any(text in str(reply) for text in REFUSALS) else "error"
    return reply


def unordered(reply: Any, start: int) -> Any:
    return sorted(map(str, reply[start:])) if isinstance(reply, list) else reply


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("ports", type=int, nargs=2)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--count", type=int, default=2000)
    parser.add_argument("--dialect", type=int, nargs="+", default=[1, 2])
    options = parser.parse_args()
    generator = Generator(options.seed)
    servers = [Client(port, login=()) for port in options.ports]
    differences = 0
    rejected = 0
    refused = 0

    def both(*command: Any) -> list[Any]:
        return [ask(server, *command) for server in servers]

    def compare(what: str, ours: Any, theirs: Any) -> None:
        nonlocal differences, refused
        refused += ours == "refused"
        if ours not in (theirs, "refused"):
            differences += 1
            if isinstance(ours, list) and isinstance(theirs, list):
                common = [item for item in ours if item in theirs]
                ours = [item for item in ours if item not in common]
                theirs = [item for item in theirs if item not in common]
            print(f"{what}: {str(ours)[:70]} instead of {str(theirs)[:70]}")

    both("FLUSHDB")
    for on, root in ("HASH", ""), ("JSON", "$."):
        schema = " ".join(f"{root}{name} AS {name} {kind}" for name, kind in SCHEMA.items())
        schema = schema.format(metric=generator.choice(["L2", "IP", "COSINE"]))
        if both("FT.CREATE", on, "ON", on, "PREFIX", 1, "d", "SCHEMA", *schema.split()) != ["OK", "OK"]:
            sys.exit("a server cannot create the index")
        compare("the fields of FT.INFO", *(info[::2] for info in both("FT.INFO", on)))
    for _ in range(200):
        both(*generator.write())
    for _ in range(options.count):
        both(*generator.write())
        # RediSearch 2.10 can miss a match of `x -@t:y` in the last document that has `y` in another field.
        both("HSET", "dlast-hash", "t", ALL_WORDS, "u", ALL_WORDS)
        both("JSON.SET", "dlast-json", "$", json.dumps({"t": ALL_WORDS, "u": ALL_WORDS}))
        query = generator.query(2)
        dialect = generator.choice(options.dialect)
        while dialect == 2 and STOP_WORD_IN_UNION.search(query):
            query = generator.query(2)
        rest: list[Any] = ["NOCONTENT", "LIMIT", 0, 1000, "DIALECT", dialect]
        if dialect == 2 and generator.random() < 0.2:
            query = f"({query})=>[KNN 3 @v $v]"
            rest += ["PARAMS", 2, "v", struct.pack("20f", *generator.vector())]
        index = generator.choice(["HASH", "JSON"])
        replies = both("FT.SEARCH", index, query, *rest)
        if replies[1] == "error":
            rejected += 1
            continue
        compare(f"{index} DIALECT {dialect} {query}", *(unordered(reply, start=0) for reply in replies))

        aggregation = [index, generator.choice(["*", "tea", "@n:[0 2]"]), *generator.steps(), "DIALECT", dialect]
        # Redis' count of an aggregation is not that of its rows.
        compare(str(aggregation), *(unordered(reply, start=1) for reply in both("FT.AGGREGATE", *aggregation)))

        document = json.dumps({"a": generator.value(2), "b": generator.value(2)}, separators=(",", ":"))
        both("JSON.SET", "j", "$", document)
        command = generator.json_command()
        compare(f"{command} on {document}", *zip(both(*command), map(json.loads, both("JSON.GET", "j")), strict=True))
    print(f"Redis has rejected {rejected} queries, and MyDataStore has refused {refused} others")
    print(f"{differences} differences in {options.count} rounds of a query, an aggregation and a JSON command")
    return int(differences > 0)


if __name__ == "__main__":
    sys.exit(main())
