"""Clients of the Redis protocol: single commands, loading keys, and a closed loop of steps."""

import base64
import collections
import contextlib
import itertools
import random
import select
import socket
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Self

from compare.workloads import VALUE_BYTES, Collection, Steps
from measure.generator import Failed

REPLY_S_MAX = 30
#: With the prefix `key:`, numbers of this width give the keys of `mydatastore bench`.
DIGITS = 12
LOAD_CONNECTIONS = 8
LOAD_BATCH_KEYS = 1_000
#: How long the load repeats refused batches while none succeeds.
LOAD_STALL_S_MAX = 60
#: The lines of a reply to `WAITAOF`: an array of two numbers.
WAIT_LINES = 3
#: The commands of `Steps` that reply with one string.
STRING_REPLIES = ("GET ", "HGET ", "ZSCORE ")

NEW_NUMBERS = itertools.count()

type Reply = bytes | int | list[Reply] | None


@dataclass(frozen=True)
class Driven:
    """What a load generator got done."""

    ops: int
    per_s: float


def encode(words: Sequence[bytes]) -> bytes:
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)


def connect(port: int) -> socket.socket:
    stream = socket.create_connection(("127.0.0.1", port), REPLY_S_MAX)
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return stream


class Connection:
    """A client that parses its replies, in RESP2. An error reply raises `Failed`."""

    def __init__(self, stream: socket.socket) -> None:
        self.stream = stream
        self.replies = stream.makefile("rb", buffering=65_536)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.replies.close()
        self.stream.close()

    def ask(self, commands: Sequence[Sequence[bytes]]) -> list[Reply]:
        """Sends the commands as one pipeline."""
        self.stream.sendall(b"".join(map(encode, commands)))
        return [self.read() for _ in commands]

    def read(self) -> Reply:
        line = self.replies.readline()
        rest = line[1:-2]
        match line[:1]:
            case b"$" | b"*" if rest == b"-1":
                return None
            case b"$":
                return self.replies.read(int(rest) + 2)[:-2]
            case b"*":
                return [self.read() for _ in range(int(rest))]
            case b":":
                return int(rest)
            case b"+":
                return rest
            case _:
                raise Failed(rest.decode(errors="replace") or "the connection was closed")


def call(port: int, *words: str) -> str:
    """Sends one command whose reply is not an array."""
    with Connection(connect(port)) as connection:
        try:
            [reply] = connection.ask([[word.encode() for word in words]])
        except Failed as failure:
            raise Failed(f"{words[0]}: {failure}") from failure
    return reply.decode() if isinstance(reply, bytes) else "" if reply is None else str(reply)


def letters(count: int) -> bytes:
    """Random text without a line break or a minus, so that no value looks like the end of a reply or an error."""
    return base64.b64encode(random.randbytes(count))[:count]


def receive(stream: socket.socket) -> bytes:
    if data := stream.recv(65_536):
        return data
    raise Failed("the server closed a connection")


def load(port: int, keys: int, progress: Callable[[int], None] = lambda _: None,
         value_bytes: int = VALUE_BYTES, prefix: str = "key:") -> None:
    """Writes the keys in ascending order with `MSET`."""
    key = b"$%d\r\n%b%%0%dd\r\n" % (len(prefix) + DIGITS, prefix.encode(), DIGITS)
    pairs = [key + b"$%d\r\n%b\r\n" % (value_bytes, letters(value_bytes)) for _ in range(LOAD_BATCH_KEYS)]

    def request(batch: range) -> bytes:
        return b"*%d\r\n$4\r\nMSET\r\n" % (1 + 2 * len(batch)) + b"".join(pairs[:len(batch)]) % tuple(batch)

    load_batches(port, keys, request, progress)


def load_collection(port: int, collection: Collection, elements: int) -> None:
    """Adds the elements in random order, as an application does over time."""
    order = random.sample(range(elements), elements)

    def element(number: int) -> list[bytes]:
        text = collection.element.format(key=f"{number:0{DIGITS}}", any=random.randrange(elements),
                                         value=letters(VALUE_BYTES).decode())
        return text.encode().split()

    def request(batch: range) -> bytes:
        return encode([*collection.command.encode().split(), *(word for at in batch for word in element(order[at]))])

    load_batches(port, elements, request)


def load_batches(port: int, keys: int, request: Callable[[range], bytes],
                 progress: Callable[[int], None] = lambda _: None) -> None:
    """Sends one write for each batch of numbers below `keys`. A refused one is repeated: a store may push back."""
    waiting = collections.deque(range(first, min(first + LOAD_BATCH_KEYS, keys))
                                for first in range(0, keys, LOAD_BATCH_KEYS))
    sent: collections.deque[tuple[socket.socket, range]] = collections.deque()
    done, succeeded_at = 0, time.monotonic()
    with contextlib.ExitStack() as stack:
        idle = [stack.enter_context(connect(port)) for _ in range(LOAD_CONNECTIONS)]
        while waiting or sent:
            while waiting and idle:
                stream, batch = idle.pop(), waiting.popleft()
                stream.sendall(request(batch))
                sent.append((stream, batch))
            stream, batch = sent.popleft()
            reply = b""
            while not reply.endswith(b"\n"):
                reply += receive(stream)
            idle.append(stream)
            if not reply.startswith(b"-"):
                done, succeeded_at = done + len(batch), time.monotonic()
                progress(done)
            elif time.monotonic() - succeeded_at > LOAD_STALL_S_MAX:
                raise Failed(f"loading stopped after {done:,} keys: {reply[1:].decode().strip()}")
            else:
                waiting.appendleft(batch)
                time.sleep(0.05)


def reply_lines(commands: Sequence[str]) -> int:
    """The lines of all replies to a step. Counting lines is much cheaper in Python than parsing replies."""
    lines, in_transaction = 0, False
    for command in commands:
        in_transaction &= command != "EXEC"
        # In a transaction, a command is also answered with QUEUED.
        lines += 1 + command.startswith(STRING_REPLIES) + in_transaction
        if command.startswith("MGET "):
            lines += 2 * command.count(" ")
        in_transaction |= command == "MULTI"
    return lines


def batches(steps: Steps, wait: str) -> Iterator[bytes]:
    """Endless requests, each with as many steps as a client keeps in flight."""
    key, new, any_key = "\1" * DIGITS, "\2" * DIGITS, "\3" * DIGITS
    value = letters(steps.value_bytes).decode()
    step = b"".join(encode(command.format(key=key, new=new, any=any_key, value=value).encode().split())
                    for command in steps.commands)
    step = step.replace(key.encode(), b"%%(key)0%dd" % DIGITS).replace(new.encode(), b"%%(new)0%dd" % DIGITS)
    places = [b"any%d" % place for place in range(step.count(any_key.encode()))]
    for place in places:
        step = step.replace(any_key.encode(), b"%%(%b)0%dd" % (place, DIGITS), 1)

    def next_step() -> bytes:
        numbers = {b"key": int(random.random() * steps.keys), b"new": next(NEW_NUMBERS)}
        for place in places:
            numbers[place] = int(random.random() * steps.keys)
        return step % numbers

    end = encode(wait.encode().split()) if wait else b""
    while True:
        yield b"".join([next_step() for _ in range(steps.pipeline)]) + end


def drive(port: int, steps: Steps, seconds: float, wait: str = "", at_least: int = 1) -> Driven:
    """Runs steps in a closed loop. `wait` is a `WAITAOF` that follows each batch. Any error reply fails the run."""
    requests, lines = batches(steps, wait), reply_lines(steps.commands) * steps.pipeline
    all_lines = lines + (WAIT_LINES if wait else 0)

    def read(fd: int) -> int:
        replies = received[fd] = received[fd] + receive(streams[fd])
        if (error := replies.find(b"\n-")) >= 0:
            raise Failed(replies[error + 2:].splitlines()[0].decode(errors="replace"))
        return replies.count(b"\n") - 1

    with contextlib.ExitStack() as stack:
        poller = stack.enter_context(select.epoll())
        streams = {(stream := stack.enter_context(connect(port))).fileno(): stream for _ in range(steps.clients)}
        # Each buffer starts with a line break, so that the first reply follows one like all others.
        received = dict.fromkeys(streams, b"\n")
        began, ops = time.perf_counter(), 0
        for fd, stream in streams.items():
            # With a timeout, Python would poll before each call.
            stream.settimeout(None)
            poller.register(fd, select.EPOLLIN)
            stream.sendall(next(requests))
        while time.perf_counter() - began < seconds or ops < at_least:
            if not (events := poller.poll(REPLY_S_MAX)):
                raise Failed(f"replies were missing for {REPLY_S_MAX} s")
            for fd, _ in events:
                if read(fd) >= all_lines:
                    received[fd], ops = b"\n", ops + steps.pipeline
                    streams[fd].sendall(next(requests))
        # The steps in flight cost CPU time too. Their `WAITAOF` is not awaited: an idle replica reports once a second.
        for fd, stream in streams.items():
            stream.settimeout(REPLY_S_MAX)
            while received[fd].count(b"\n") - 1 < lines:
                read(fd)
        ops += steps.clients * steps.pipeline
        return Driven(ops, ops / (time.perf_counter() - began))
