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

from compare.workloads import VALUE_BYTES, Steps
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

NEW_NUMBERS = itertools.count()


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


def call(port: int, *words: str) -> str:
    """Sends one command whose reply is not an array."""
    with connect(port) as stream, stream.makefile("rb") as replies:
        stream.sendall(encode([word.encode() for word in words]))
        line = replies.readline().decode().strip()
        if not line or line.startswith("-"):
            raise Failed(f"{words[0]}: {line[1:] or 'the connection was closed'}")
        return replies.read(max(0, int(line[1:]))).decode() if line.startswith("$") else line[1:]


def letters(count: int) -> bytes:
    """Random text without a line break or a minus, so that no value looks like the end of a reply or an error."""
    return base64.b64encode(random.randbytes(count))[:count]


def receive(stream: socket.socket) -> bytes:
    if data := stream.recv(65_536):
        return data
    raise Failed("the server closed a connection")


def load(port: int, keys: int, progress: Callable[[int], None] = lambda _: None,
         value_bytes: int = VALUE_BYTES, prefix: str = "key:") -> None:
    """Writes the keys in ascending order with `MSET`. A refused batch is repeated, because a store may push back."""
    key = b"$%d\r\n%b%%0%dd\r\n" % (len(prefix) + DIGITS, prefix.encode(), DIGITS)
    pairs = [key + b"$%d\r\n%b\r\n" % (value_bytes, letters(value_bytes)) for _ in range(LOAD_BATCH_KEYS)]
    waiting = collections.deque(range(first, min(first + LOAD_BATCH_KEYS, keys))
                                for first in range(0, keys, LOAD_BATCH_KEYS))
    sent: collections.deque[tuple[socket.socket, range]] = collections.deque()
    done, succeeded_at = 0, time.monotonic()
    with contextlib.ExitStack() as stack:
        idle = [stack.enter_context(connect(port)) for _ in range(LOAD_CONNECTIONS)]
        while waiting or sent:
            while waiting and idle:
                stream, batch = idle.pop(), waiting.popleft()
                head = b"*%d\r\n$4\r\nMSET\r\n" % (1 + 2 * len(batch))
                stream.sendall(head + b"".join(pairs[:len(batch)]) % tuple(batch))
                sent.append((stream, batch))
            stream, batch = sent.popleft()
            reply = b""
            while not reply.endswith(b"\n"):
                reply += receive(stream)
            idle.append(stream)
            if reply == b"+OK\r\n":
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
        lines += 1 + command.startswith("GET ") + in_transaction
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
