"""The data of the search cases, and their queries: with an index of MyDataStore, and with plain keys in the peer.

An operation is `brand NAME` or `price LOW HIGH`. Its reply is a list of each key that was found, with its fields.
"""

import itertools
import random
from collections.abc import Sequence

from compare import resp
from compare.mix.cases import FOUND, PRODUCTS
from compare.mix.commands import Batch, Command
from compare.resp import Reply
from compare.workloads import VALUE_BYTES
from measure.generator import Failed

CREATE_INDEX = b"FT.CREATE products ON HASH PREFIX 1 product: SCHEMA brand TAG price NUMERIC".split()


def products() -> list[Batch]:
    """The hashes, a set of their keys for each brand, and a sorted set by price. Each price occurs once."""
    commands: list[Command] = []
    for number, price in enumerate(random.sample(range(PRODUCTS), PRODUCTS)):
        key, brand = b"product:%d" % number, b"brand%d" % (number % (PRODUCTS // FOUND))
        commands += [[b"HSET", key, b"brand", brand, b"price", b"%d" % price, b"about", resp.letters(VALUE_BYTES)],
                     [b"SADD", brand, key], [b"ZADD", b"prices", b"%d" % price, key]]
    return [list(batch) for batch in itertools.batched(commands, 250, strict=False)]


class IndexConnection(resp.Connection):
    def ask(self, commands: Sequence[Sequence[bytes]]) -> list[Reply]:
        return [self.find(*command) for command in commands]

    def find(self, field: bytes, *terms: bytes) -> Reply:
        query = {b"brand": b"@brand:{%b}", b"price": b"@price:[%b %b]"}[field] % terms
        match super().ask([[b"FT.SEARCH", b"products", query]]):
            case [[int(total), *found]] if total == FOUND:
                return [list(pair) for pair in itertools.batched(found, 2, strict=False)]
            case other:
                raise Failed(f"the search did not find {FOUND} hashes: {other!r:.60}")


class PlainKeysConnection(resp.Connection):
    def ask(self, commands: Sequence[Sequence[bytes]]) -> list[Reply]:
        return [self.find(*command) for command in commands]

    def find(self, field: bytes, *terms: bytes) -> Reply:
        lookup = {b"brand": [b"SMEMBERS", *terms], b"price": [b"ZRANGE", b"prices", *terms, b"BYSCORE"]}[field]
        [found] = super().ask([lookup])
        keys = [key for key in found if isinstance(key, bytes)] if isinstance(found, list) else []
        hashes = super().ask([[b"HGETALL", key] for key in keys])
        return [[key, fields] for key, fields in zip(keys, hashes, strict=True)]
