"""A hash, a sorted set and a search index of a chosen size, and what each of their elements has to be."""

from __future__ import annotations

import hashlib
import sys
from array import array
from collections.abc import Iterator, Sequence

from harness import Client, Command

#: The size of a field with its value, of a member, of a document, and of its entries in the index.
ELEMENT_BYTES = 500
TAG_BYTES = 110
#: The elements that one step of a cursor or one range asks for.
STEP = 1000
INDEX: Command = ("FT.CREATE", "docs", "ON", "HASH", "PREFIX", 1, "doc:", "SCHEMA", "tags", "TAG", "rank", "NUMERIC")


def text(length: int, *seed: object) -> str:
    return hashlib.shake_128(repr(seed).encode()).hexdigest(length // 2)


def expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        sys.exit(f"FAILED: {what} is {found!a:.80}, but should be {expected!a:.80}")


def scan(client: Client, command: str, key: str) -> Iterator[tuple[str, str]]:
    cursor = "0"
    while True:
        cursor, words = client.call(command, key, cursor, "COUNT", STEP)
        yield from zip(words[::2], words[1::2], strict=True)
        if cursor == "0":
            return


class LongCollections:
    """An element is a field, a member and a document. It has a number, and an acknowledged version."""

    def __init__(self, gb: float) -> None:
        self.gb = gb
        self.numbers = range(round(gb * 1e9 / ELEMENT_BYTES))
        self.versions = array("I", [0]) * len(self.numbers)

    @staticmethod
    def name(number: int) -> str:
        return f"{text(8, number)}:{number}"

    @staticmethod
    def number_of(name: str) -> int:
        return int(name.split(":")[1])

    def member(self, number: int) -> str:
        return f"{self.name(number)}:{text(ELEMENT_BYTES, number)}"

    def value(self, number: int) -> str:
        return text(ELEMENT_BYTES, number, self.versions[number])

    def score(self, number: int) -> int:
        """It is unique, and scattered."""
        return int(text(4, number, self.versions[number]), 16) << 32 | number

    def write(self, client: Client, numbers: Sequence[int]) -> None:
        fields: list[str] = []
        members: list[str | int] = []
        documents: list[Command] = []
        for number in numbers:
            self.versions[number] += 1
            value = self.value(number)
            score = self.score(number)
            fields += self.name(number), value
            members += score, self.member(number)
            tags = f"{value[:TAG_BYTES]},{value[TAG_BYTES : 2 * TAG_BYTES]}"
            body = value[2 * TAG_BYTES :]
            documents.append(("HSET", f"doc:{self.name(number)}", "tags", tags, "rank", score, "body", body))
        client.pipeline([("HSET", "hash", *fields), ("ZADD", "zset", *members), *documents])

    def check(self, client: Client, numbers: Sequence[int]) -> None:
        values = client.call("HMGET", "hash", *map(self.name, numbers))
        scores = client.call("ZMSCORE", "zset", *map(self.member, numbers))
        for number, value, score in zip(numbers, values, scores, strict=True):
            expect(f"field {number}", value, self.value(number))
            expect(f"the score of member {number}", score, str(self.score(number)))
        self.check_index(client, numbers)

    def check_index(self, client: Client, numbers: Sequence[int]) -> None:
        queries = [f"@tags:{{{self.value(n)[:TAG_BYTES]}}} @rank:[{self.score(n)} {self.score(n)}]" for n in numbers]
        results = client.pipeline([("FT.SEARCH", "docs", query, "NOCONTENT") for query in queries])
        for number, result in zip(numbers, results, strict=True):
            expect(f"the search for document {number}", result, [1, f"doc:{self.name(number)}"])

    def check_all(self, client: Client) -> None:
        """Reads all fields and members, the latter in both orders, and searches for each hundredth document."""
        fields = set()
        for name, value in scan(client, "HSCAN", "hash"):
            number = self.number_of(name)
            expect(f"field {number}", value, self.value(number))
            fields.add(number)
        expect("the number of fields", len(fields), len(self.numbers))
        members = set()
        for member, score in scan(client, "ZSCAN", "zset"):
            number = self.number_of(member)
            expect(f"the score of member {number}", score, str(self.score(number)))
            members.add(number)
        expect("the number of members", len(members), len(self.numbers))
        ranking = sorted(self.numbers, key=self.score)
        for first in range(0, len(ranking), STEP):
            found = client.call("ZRANGE", "zset", first, first + STEP - 1)
            expect(f"the range from rank {first}", found, [self.member(n) for n in ranking[first : first + STEP]])
        words = client.call("FT.INFO", "docs")
        info = dict(zip(words[::2], words[1::2], strict=True))
        expect("the number of documents", int(info["num_docs"]), len(self.numbers))
        expect("whether the index has its size", float(info["total_index_memory_sz_mb"]) * 2**20 >= self.gb * 1e9, True)
        sample = self.numbers[::100]
        for first in range(0, len(sample), STEP):
            self.check_index(client, sample[first : first + STEP])
