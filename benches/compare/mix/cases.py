"""The data and the cases of the broad mix. A case's name is its key in the results."""

import hashlib
from dataclasses import dataclass, replace
from enum import Enum, auto

from compare.mix import replies
from compare.workloads import VALUE_BYTES

NODE_COUNTS = (1, 3)
IN_FLIGHT = 16
#: A command with this word is repeated with each cursor that the server returns, until the iteration ends.
CURSOR = "CURSOR"
CHANNEL = "news"

SESSIONS = 10_000
PAGES = 300
PAGE_BYTES = 20_000
FILES = 8
FILE_BYTES = 1_000_000
#: The number of short collections of each type.
SHORT = 500
#: The number of elements in a long collection.
LONG = 50_000
ELEMENT_BYTES = 24
BITS = 8_000_000
PRODUCTS = 5_000
#: The number of products that a search finds, which is also the default limit of `FT.SEARCH`.
FOUND = 10
#: A day and a half, so that the whole days that remain do not change during a run.
LIFETIME_S = 129_600

SCRIPTS = {
    "limit": "local used = redis.call('INCR', KEYS[1]) if used == 1 then redis.call('EXPIRE', KEYS[1], 3600) end "
             "return used",
    "total": "local sum = 0 for _, id in ipairs(redis.call('LRANGE', KEYS[1], 0, -1)) do sum = sum + #id end "
             "return sum",
}


class Route(Enum):
    """How a client reaches MyDataStore. The peer is always reached on its plain port."""

    DATABASE = auto()
    CLUSTER = auto()
    TLS = auto()
    HTTP = auto()
    COMMAND_LINE = auto()
    SEARCH = auto()


@dataclass(frozen=True)
class Template:
    """The commands of one operation, separated by semicolons, and how many operations there are.

    `{key}` is a random number below `keys` that is the same within an operation, and `{any}` is one that is drawn for
    each place. `{new}` counts up from 0 with each place, and `{value}` is random text of `value_bytes` bytes.
    """

    commands: str
    ops: int
    keys: int = 1
    value_bytes: int = VALUE_BYTES
    pipeline: int = 1


@dataclass(frozen=True)
class Case:
    name: str
    family: str
    what: str
    template: Template
    form: replies.Form = replies.exact
    route: Route = Route.DATABASE
    subscribers: int = 0

    @property
    def title(self) -> str:
        return self.what + (f", {self.template.pipeline} in flight" if self.template.pipeline > 1 else "")

    def name_on(self, nodes: int) -> str:
        return f"{self.name}/{nodes}"


def pipelined(commands: str, ops: int, keys: int = 1, value_bytes: int = VALUE_BYTES) -> Template:
    return Template(commands, ops=ops, keys=keys, value_bytes=value_bytes, pipeline=IN_FLIGHT)


def short_collections(commands: str) -> Template:
    return pipelined(commands, ops=SHORT, keys=LONG, value_bytes=ELEMENT_BYTES)


def long_collection(head: str, element: str) -> Template:
    return pipelined(head + f" {element}" * 100, ops=LONG // 100, keys=LONG, value_bytes=ELEMENT_BYTES)


def call_of(script: str) -> str:
    return f"EVALSHA {hashlib.sha1(SCRIPTS[script].encode()).hexdigest()} 1"


#: The keys that the Cluster port has too.
SESSION_DATA = pipelined("SET session:{new} {value}", ops=SESSIONS)

DATA = [
    SESSION_DATA,
    Template("SET page:{new} {value}", ops=PAGES, value_bytes=PAGE_BYTES),
    Template(f"SET file:{{new}} {{value}} EX {LIFETIME_S}", ops=FILES, value_bytes=FILE_BYTES),
    short_collections("HSET user:{new}" + "".join(f" field-{field} {{value}}" for field in range(12))),
    short_collections("RPUSH recent:{new}" + " {value}" * 20),
    short_collections("SADD tags:{new}" + "".join(f" tag-{tag} tag-{{any}}" for tag in range(8))),
    short_collections("ZADD scores:{new}" + " {any} {value}" * 20),
    long_collection("HSET catalog", "item-{new} {value}"),
    long_collection("RPUSH queue", "{value}"),
    long_collection("SADD members", "user-{new}"),
    long_collection("ZADD ranking", "{any} player-{new}"),
    long_collection("GEOADD shops", "2.{any} 48.{any} shop-{new}"),
    long_collection("PFADD visitors", "{value}"),
    Template("XADD events {new}-1 type view body {value}", ops=LONG, value_bytes=ELEMENT_BYTES, pipeline=250),
    pipelined("XADD changes {new}-1 type edit body {value}", ops=20, value_bytes=ELEMENT_BYTES),
    Template("SETBIT active {any} 1", ops=5_000, keys=BITS, pipeline=250),
]

STRINGS = "Small strings"
LARGE = "Large strings"
METADATA = "Metadata of large strings"
HASHES = "Hashes"
LISTS = "Lists"
SETS = "Sets"
SORTED = "Sorted sets"
STREAMS = "Streams"
GEO = "Geo"
SKETCHES = "HyperLogLog"
BITMAPS = "Bitmaps"
LISTING = "Listing keys"
TRANSACTIONS = "Transactions"
SCRIPTING = "Scripts"
MESSAGES = "Pub/sub"
MONITORING = "Monitoring"
ROUTES = "Other ports and protocols"

GET = Template("GET session:{key}", ops=1_500, keys=SESSIONS)
SET = Template("SET session:{key} {value}", ops=250, keys=SESSIONS)

READS = [
    Case("get", STRINGS, "`GET` of 100 bytes", GET),
    Case("get-16", STRINGS, "`GET` of 100 bytes", pipelined(GET.commands, ops=8_000, keys=SESSIONS)),
    Case("mget", STRINGS, "`MGET` of 20 keys", Template("MGET" + " session:{any}" * 20, ops=600, keys=SESSIONS)),
    Case("get-page", LARGE, "`GET` of 20 kB", Template("GET page:{key}", ops=800, keys=PAGES)),
    Case("get-file", LARGE, "`GET` of 1 MB", Template("GET file:{key}", ops=30, keys=FILES)),
    Case("getrange", LARGE, "`GETRANGE` of 4 kB in 1 MB",
         Template("GETRANGE file:{key} 500000 503999", ops=400, keys=FILES)),
    Case("ttl-file", METADATA, "`TTL` of 1 MB", Template("TTL file:{key}", ops=400, keys=FILES),
         form=replies.whole_days),
    Case("describe-page", METADATA, "`EXISTS`, `TYPE` and `STRLEN` of 20 kB",
         pipelined("EXISTS page:{key}; TYPE page:{key}; STRLEN page:{key}", ops=2_400, keys=PAGES)),
    Case("hgetall", HASHES, "`HGETALL` of 12 fields", Template("HGETALL user:{key}", ops=800, keys=SHORT),
         form=replies.fields),
    Case("hmget", HASHES, "`HMGET` of 5 fields in a long hash",
         pipelined("HMGET catalog" + " item-{any}" * 5, ops=2_400, keys=LONG)),
    Case("lrange-short", LISTS, "`LRANGE` of a list of 20",
         pipelined("LRANGE recent:{key} 0 -1", ops=2_400, keys=SHORT)),
    Case("lrange-long", LISTS, "`LRANGE` of 500 in a long list", Template("LRANGE queue 20000 20499", ops=150)),
    Case("sinter", SETS, "`SINTER` of two sets of 16", Template("SINTER tags:{any} tags:{any}", ops=800, keys=SHORT),
         form=replies.unordered),
    Case("smismember", SETS, "`SMISMEMBER` of 4 in a long set",
         pipelined("SMISMEMBER members" + " user-{any}" * 4, ops=3_200, keys=2 * LONG)),
    Case("zrange-short", SORTED, "`ZRANGE` of the best 5 of 20, with scores",
         pipelined("ZRANGE scores:{key} 0 4 REV WITHSCORES", ops=2_400, keys=SHORT)),
    Case("zrange-long", SORTED, "`ZRANGE` of 50 by score in a long sorted set",
         Template("ZRANGE ranking {key} +inf BYSCORE LIMIT 0 50", ops=600, keys=LONG)),
    Case("zrevrank", SORTED, "`ZREVRANK` and `ZSCORE` in a long sorted set",
         pipelined("ZREVRANK ranking player-{key}; ZSCORE ranking player-{key}", ops=2_400, keys=LONG)),
    Case("xrevrange", STREAMS, "`XREVRANGE` of the last 5 of 20",
         pipelined("XREVRANGE changes + - COUNT 5", ops=1_600)),
    Case("xread", STREAMS, "`XREAD` of 25 in a long stream",
         Template("XREAD COUNT 25 STREAMS events {key}-0", ops=300, keys=LONG)),
    Case("geosearch", GEO, "`GEOSEARCH` within 300 m of a member",
         Template("GEOSEARCH shops FROMMEMBER shop-{key} BYRADIUS 300 m", ops=300, keys=LONG), form=replies.unordered),
    Case("pfcount", SKETCHES, "`PFCOUNT`", Template("PFCOUNT visitors", ops=1_000)),
    Case("bitcount", BITMAPS, "`BITCOUNT` of 1 MB", Template("BITCOUNT active", ops=100)),
    Case("scan", LISTING, "`SCAN` through 12,000 keys, 200 at a time",
         Template(f"SCAN {CURSOR} MATCH session:* COUNT 200", ops=3), form=replies.unordered),
    Case("keys", LISTING, "`KEYS` that finds 500 of 12,000 keys", Template("KEYS user:*", ops=10),
         form=replies.unordered),
    Case("script-read", SCRIPTING, "A script that reads a list of 20",
         Template(call_of("total") + " recent:{key}", ops=800, keys=SHORT)),
    Case("publish", MESSAGES, "`PUBLISH` to 4 subscribers", Template(f"PUBLISH {CHANNEL} {{value}}", ops=600),
         subscribers=4),
    Case("info", MONITORING, "`INFO`", Template("INFO", ops=200), form=replies.has_version),
]

WRITES = [
    Case("set", STRINGS, "`SET` of 100 bytes", SET),
    Case("setex-16", STRINGS, "`SET` with `EX`",
         pipelined("SET token:{key} {value} EX 3600", ops=3_200, keys=SESSIONS)),
    Case("hset", HASHES, "`HSET` of 2 of 12 fields",
         Template("HSET user:{key} field-3 {value} field-7 {value}", ops=250, keys=SHORT, value_bytes=ELEMENT_BYTES)),
    Case("hset-long", HASHES, "`HSET` in a long hash",
         pipelined("HSET catalog item-{key} {value}", ops=2_400, keys=LONG, value_bytes=ELEMENT_BYTES)),
    Case("queue", LISTS, "`RPUSH` and `LPOP` of a long list",
         pipelined("RPUSH queue {value}; LPOP queue", ops=1_600, value_bytes=ELEMENT_BYTES)),
    Case("sadd", SETS, "`SADD` and `SREM` in a long set",
         pipelined("SADD members user-{any}; SREM members user-{any}", ops=1_600, keys=2 * LONG)),
    Case("zadd", SORTED, "`ZADD` in a long sorted set",
         pipelined("ZADD ranking {any} player-{any}", ops=1_600, keys=LONG)),
    Case("xadd", STREAMS, "`XADD`", Template("XADD audit {new}-1 type login body {value}", ops=250)),
    Case("geoadd", GEO, "`GEOADD` that moves a member",
         pipelined("GEOADD shops 2.{any} 48.{any} shop-{any}", ops=1_600, keys=LONG)),
    Case("pfadd", SKETCHES, "`PFADD` of 3 elements",
         pipelined("PFADD visitors:{key} {value} {value} {value}", ops=1_600, keys=50, value_bytes=ELEMENT_BYTES)),
    Case("setbit", BITMAPS, "`SETBIT` in 1 MB", Template("SETBIT active {any} 1", ops=250, keys=BITS)),
    Case("transfer", TRANSACTIONS, "A transaction with `DECRBY`, `INCRBY` and `RPUSH`",
         pipelined("MULTI; DECRBY account:{key} 5; INCRBY account:{any} 5; RPUSH transfers {key}; EXEC",
                   ops=1_200, keys=SHORT)),
    Case("watch", TRANSACTIONS, "`WATCH`, `HGET` and a transaction with `HSET`",
         Template("WATCH user:{key}; HGET user:{key} field-1; MULTI; HSET user:{key} field-1 {value}; EXEC",
                  ops=200, keys=SHORT, value_bytes=ELEMENT_BYTES)),
    Case("script-write", SCRIPTING, "A script that limits a rate",
         pipelined(call_of("limit") + " limit:{key}", ops=1_600, keys=SHORT)),
]

OTHER_ROUTES = [
    Case(f"{command.lower()}-{route.name.lower()}", ROUTES, f"`{command}` {where}", template, route=route)
    for route, where in ((Route.CLUSTER, "on the Cluster port"), (Route.TLS, "over TLS"), (Route.HTTP, "over HTTP"))
    for command, template in (("GET", GET), ("SET", SET))
]

COMMAND_LINE = [
    Case(f"{name}-command-line", ROUTES, f"`mydatastore {name}`, with the client's process", replace(template, ops=100),
         route=Route.COMMAND_LINE)
    for name, template in (("get", GET), ("put", SET))
]

#: `search.py` turns these operations into the commands of each system.
SEARCHES = [
    Case(f"search-{name}", ROUTES, f"`FT.SEARCH` for {what}, {FOUND} of {PRODUCTS:,} hashes",
         Template(operation, ops=300, keys=PRODUCTS // FOUND), form=replies.hashes, route=Route.SEARCH)
    for name, what, operation in (("tag", "a tag", "brand brand{key}"),
                                  ("range", "a numeric range", "price {key}0 {key}9"))
]

LARGE_WRITES = [
    Case("expire-file", METADATA, "`EXPIRE` of 1 MB", Template("EXPIRE file:{key} 90000", ops=40, keys=FILES)),
    Case("set-page", LARGE, "`SET` of 20 kB",
         Template("SET page:{key} {value}", ops=200, keys=PAGES, value_bytes=PAGE_BYTES)),
]

COMPARABLE = [*READS, *WRITES, *LARGE_WRITES]
#: These are not part of any mean, because the peer does other work.
EXTRA = [*OTHER_ROUTES, *COMMAND_LINE, *SEARCHES]
#: The order of a run. Reads find the data as it was loaded, and no other case pays for flushing the large writes.
#: The searches follow with data of their own, so that no other case pays for their index.
BEFORE_SEARCHES = [*READS, *WRITES, *OTHER_ROUTES, *COMMAND_LINE, *LARGE_WRITES]
