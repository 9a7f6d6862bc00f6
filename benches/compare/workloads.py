"""What the clients send. A workload's name is its key in the results, and its title is its row in the table."""

import hashlib
from dataclasses import dataclass

KEYS = 100_000
KEY_BYTES = 16
VALUE_BYTES = 100
CLIENTS = 50

UNLOCK = "if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end return redis.call('del', KEYS[1])"
UNLOCK_SHA = hashlib.sha1(UNLOCK.encode()).hexdigest()


@dataclass(frozen=True)
class Plain:
    """Reads or writes of loaded keys, sent by `mydatastore bench` or by the client for etcd."""

    name: str
    title: str
    writes: bool
    pipeline: int = 1
    #: Whether one replica answers alone.
    weak: bool = False
    distribution: str = "uniform"
    #: The length of the measurement, as a multiple of the section's.
    length: float = 1
    clients: int = CLIENTS
    #: Whether MyDataStore gets it on the single-Redis port, instead of the Cluster port.
    in_database: bool = False


@dataclass(frozen=True)
class Steps:
    """Commands that each client sends together, again and again. One such step counts as one operation.

    In a command, `{key}` is a random number below `keys`, which is the same within a step, and `{any}` is one that is
    drawn for each place. `{new}` is a number that no other step has, and `{value}` has `value_bytes` bytes. A `GET`,
    `MGET`, `HGET` or `ZSCORE` must find its data, and no other command may reply with a string or an array.
    """

    name: str
    title: str
    commands: tuple[str, ...]
    writes: bool = True
    keys: int = KEYS
    clients: int = CLIENTS
    pipeline: int = 1
    #: Steps that run before the measurement, however long they take.
    prepare: int = 0
    value_bytes: int = VALUE_BYTES


@dataclass(frozen=True)
class Queue:
    """A job queue library, run by a program in `queues/`. One finished job counts as one operation."""

    name: str
    title: str
    interpreter: tuple[str, ...]
    program: str
    #: Arguments of the interpreter that print the version of the library.
    version: tuple[str, ...]
    writes: bool = True


@dataclass(frozen=True)
class FileSystem:
    """Threads of JuiceFS that create empty files. One file counts as one operation."""

    name: str
    title: str
    threads: int
    writes: bool = True


@dataclass(frozen=True)
class Strings:
    """Keys that are loaded before a section: a prefix, and a number below `keys`."""

    prefix: str
    keys: int
    value_bytes: int


@dataclass(frozen=True)
class Collection:
    """A long collection that is loaded in batches. Each element has the placeholders of `Steps`."""

    name: str
    title: str
    command: str
    element: str


@dataclass(frozen=True)
class Test:
    """A test of `redis-benchmark`: a command, or else its built-in test of this name."""

    name: str
    title: str
    command: str = ""
    #: The range of `__rand_int__`.
    keys: int = KEYS


@dataclass(frozen=True)
class Mix:
    """Reads and writes of loaded keys on the same connections, sent by `mydatastore bench`."""

    name: str
    title: str
    read_share: float


@dataclass(frozen=True)
class Load:
    """The connections of a `Test` or a `Mix`."""

    title: str
    clients: int
    pipeline: int = 1

    def name_of(self, test: Test | Mix) -> str:
        return f"{test.name}/{self.clients}x{self.pipeline}"


Workload = Plain | Steps | Queue | FileSystem

ONE_NODE = [
    *(Test(name, f"`{name.upper()}`") for name in ("set", "get", "incr", "lpush", "sadd", "hset", "zadd")),
    Test("mset", "`MSET` of 10 keys"),
    Test("xadd", "`XADD`", "XADD stream * number __rand_int__"),
    Test("pfadd", "`PFADD`", "PFADD sketch __rand_int__"),
    Test("small-hash", "`HSET` in a hash of 300 fields", f"HSET small __rand_int__ {'x' * 30}", keys=300),
]
MIX = Mix("mix", "Nine reads to one synced write", 0.9)
USUAL_LOAD = Load("50 clients", CLIENTS)
LOADS = [Load("1 client", 1), USUAL_LOAD, Load("50 clients, 16 in flight", CLIENTS, 16)]
FILLING = Load("filling", CLIENTS, 64)

PLAIN = [
    Plain("set", "`SET`", True),
    Plain("get", "`GET`", False),
    Plain("get-weak", "`GET` from one replica", False, weak=True, length=0.5),
    # Long enough for a memtable to fill, so that flushing is part of the cost.
    Plain("set-16", "`SET`, 16 in flight", True, 16, length=3),
    Plain("get-16", "`GET`, 16 in flight", False, 16),
    Plain("get-weak-16", "`GET` from one replica, 16 in flight", False, 16, weak=True, length=0.5),
]

SET = ("SET key:{key} {value}",)
GET = ("GET key:{key}",)
RECORD = ("HSET record:{new} body {value}",)

APPLICATIONS: list[Steps | Queue] = [
    Steps("set", "`SET`", SET),
    Steps("get", "`GET`", GET, writes=False),
    Steps("set-16", "`SET`, 16 in flight", SET, pipeline=16),
    Steps("get-16", "`GET`, 16 in flight", GET, writes=False, pipeline=16),
    Steps("incr", "`INCR`", ("INCR counter:{key}",)),
    Steps("hset", "`HSET` of a new hash", ("HSET user:{new} profile {value} visits 1",)),
    Steps("rate-limit", "Rate limit", ("MULTI", "INCR rate:{key}", "EXPIRE rate:{key} 60", "EXEC"), keys=10_000),
    Steps("lock", "Lock and unlock", ("SET mutex:{key} owner NX PX 30000",
                                      f"EVALSHA {UNLOCK_SHA} 1 mutex:{{key}} owner")),
    Steps("enqueue", "Enqueue a job", ("MULTI", "HSET task:{new} payload {value}", "SADD task-lists mail",
                                       "LPUSH tasks {new}", "EXEC")),
    Steps("zadd", "`ZADD` to one sorted set", ("ZADD ranking {new} player:{key}",), keys=200_000),
    Steps("single-set", "One client: `SET`", SET, clients=1),
    Steps("single-hset", "One client: `HSET` of a new hash", RECORD, clients=1),
    Steps("single-bulk", "One client: bulk insert", (*RECORD, "EXPIRE record:{new} 600", "SADD records {new}"),
          clients=1, pipeline=100),
    Queue("bullmq", "BullMQ job", ("node",), "bullmq.cjs", ("-p", "require('bullmq/package.json').version")),
    Queue("sidekiq", "Sidekiq job", ("ruby", "-W0"), "sidekiq.rb", ("-rsidekiq/version", "-eputs Sidekiq::VERSION")),
]

THREE_NODES: list[Workload] = [
    *(it for it in PLAIN if not it.weak),
    Steps("database-set", "`SET` in a database", SET),
    Plain("database-get", "`GET` in a database", False, in_database=True),
    *(it for it in APPLICATIONS if it.name == "enqueue"),
    Steps("single-set", "One client that waits for each `SET`", SET, clients=1),
    FileSystem("juicefs", "JuiceFS creates a file", threads=1),
]

SHORT_STRINGS = Strings("short:", keys=1_000_000, value_bytes=400)
LONG_STRINGS = Strings("long:", keys=100_000, value_bytes=4_000)


def on_strings(name: str, title: str, command: str, strings: Strings, pipeline: int = 1) -> Steps:
    return Steps(name, title, (command,), writes=command.startswith("SET "), keys=strings.keys, pipeline=pipeline,
                 value_bytes=strings.value_bytes)


COLD_KEYS = [
    on_strings("get", "`GET` of 400 bytes", "GET short:{key}", SHORT_STRINGS),
    on_strings("get-4k", "`GET` of 4 kB", "GET long:{key}", LONG_STRINGS),
    on_strings("get-4k-16", "`GET` of 4 kB, 16 in flight", "GET long:{key}", LONG_STRINGS, pipeline=16),
    on_strings("mget", "`MGET` of 8 keys of 400 bytes", "MGET" + " short:{any}" * 8, SHORT_STRINGS),
    on_strings("set", "`SET` of 400 bytes", "SET short:{key} {value}", SHORT_STRINGS),
    on_strings("set-4k", "`SET` of 4 kB", "SET long:{key} {value}", LONG_STRINGS),
]

LARGE_KEYS = 2_000_000
#: The length of each collection of the large database.
LARGE_ELEMENTS = 500_000
#: The operations of one measurement in it.
LARGE_OPS = 150_000
LOAD_STRINGS = "load-strings"
LARGE_COLLECTIONS = [
    Collection("load-hash", "Load a field of the hash", command="HSET profiles", element="user:{key} {value}"),
    Collection("load-sorted-set", "Load a member of the sorted set", command="ZADD ranking",
               element="{any} player:{key}"),
]
LARGE_DATABASE = [
    Steps("get", "`GET`", GET, writes=False, keys=LARGE_KEYS, pipeline=16),
    Steps("hget", "`HGET`", ("HGET profiles user:{key}",), writes=False, keys=LARGE_ELEMENTS, pipeline=16),
    Steps("zscore", "`ZSCORE`", ("ZSCORE ranking player:{key}",), writes=False, keys=LARGE_ELEMENTS, pipeline=16),
    Steps("set", "`SET`", SET, keys=LARGE_KEYS, pipeline=16),
    Steps("hset", "`HSET`", ("HSET profiles user:{key} {value}",), keys=LARGE_ELEMENTS, pipeline=16),
    Steps("zadd", "`ZADD` of a new score", ("ZADD ranking {any} player:{key}",), keys=LARGE_ELEMENTS, pipeline=16),
]
#: The title of each row of the large database, by its name.
LARGE_ROWS = {LOAD_STRINGS: "Load a string", **{it.name: it.title for it in LARGE_COLLECTIONS},
              **{it.name: it.title for it in LARGE_DATABASE}}

#: The first is the unit in which the others are shown.
COMMANDS = [
    Steps("set", "`SET`", SET),
    Steps("incr-cold", "`INCR` of a cold key", ("INCR cold:{new}",)),
    Steps("incr-warm", "`INCR` of 2,000 warm keys", ("INCR warm:{key}",), keys=2_000, prepare=8_000),
    Steps("incr-hot", "`INCR` of one key", ("INCR hot",)),
    Steps("hset-cold", "`HSET` of a new hash", RECORD),
    Steps("lpush", "`LPUSH` to one long list", ("LPUSH list {value}",), prepare=5_000),
    Steps("zadd", "`ZADD` to one long sorted set", ("ZADD ranking {key} player:{new}",), prepare=5_000),
]

THREADS = [
    Plain("get", "`GET`", False),
    Plain("set", "`SET`", True),
    Plain("get-c500", "`GET`, 500 clients", False, clients=500),
    Plain("set-c500", "`SET`, 500 clients", True, clients=500),
]

BEYOND_MEMORY = [
    Plain("get-uniform", "`GET`, uniform", False),
    Plain("get-zipfian", "`GET`, zipfian", False, distribution="zipfian"),
    Plain("set-uniform", "`SET`, uniform", True, length=1.5),
    Plain("set-zipfian", "`SET`, zipfian", True, distribution="zipfian", length=1.5),
    # Writes enough in its time to cause compactions.
    Plain("set-uniform-16", "`SET`, uniform, 16 in flight", True, 16, length=1.5),
]
