"""Sends the commands of the broad mix on each route, and keeps the replies."""

import contextlib
import http.client
import socket
import ssl
import subprocess
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from compare import resp
from compare.mix import search
from compare.mix.cases import CHANNEL, CURSOR, Route
from compare.mix.commands import Batch, Command
from compare.resp import Reply
from compare.systems.system import Ports
from measure.generator import Failed

CURSOR_WORD = CURSOR.encode()


class HttpConnection(resp.Connection):
    """Sends `GET` and `SET` of database 0 to the HTTP API, and returns the replies that Redis gives to them."""

    def ask(self, commands: Sequence[Sequence[bytes]]) -> list[Reply]:
        return [self.request(*command) for command in commands]

    def request(self, name: bytes, key: bytes, value: bytes = b"") -> Reply:
        method = {b"GET": b"GET", b"SET": b"PUT"}[name]
        head = b"%b /v1/kv/%b?db=0 HTTP/1.1\r\nhost: 127.0.0.1\r\n" % (method, key)
        # `http.client` would send the body separately, which wakes the server twice.
        self.stream.sendall(head + b"content-length: %d\r\n\r\n" % len(value) + value)
        response = http.client.HTTPResponse(self.stream)
        try:
            response.begin()
            body = response.read()
        except http.client.HTTPException as error:
            raise Failed(f"the HTTP response is invalid: {error!r}") from error
        if response.status != http.client.OK:
            raise Failed(f"HTTP status {response.status}: {body.decode(errors='replace')}")
        return body if name == b"GET" else b"OK"


@dataclass(frozen=True)
class CommandLine:
    """Starts a process for each `GET` and `SET` of database 0, and returns the replies that Redis gives to them."""

    ports: Ports

    def send(self, batches: Sequence[Batch]) -> list[Reply]:
        return [self.run(*map(bytes.decode, command)) for batch in batches for command in batch]

    def run(self, name: str, *arguments: str) -> Reply:
        assert self.ports.command_line
        if self.ports.http:
            words = [{"GET": "get", "SET": "put"}[name], "--node", f"127.0.0.1:{self.ports.http}", "--db", "0"]
        else:
            words = ["-e", "-h", "127.0.0.1", "-p", str(self.ports.database), name]
        try:
            # The environment could name a user or a password.
            done = subprocess.run([self.ports.command_line, *words, *arguments], stdin=subprocess.DEVNULL,
                                  capture_output=True, env={}, timeout=resp.REPLY_S_MAX)
        except subprocess.TimeoutExpired as error:
            raise Failed(str(error)) from error
        if done.returncode:
            raise Failed(f"exit code {done.returncode}: {done.stderr.decode(errors='replace')}")
        return done.stdout.removesuffix(b"\n") if name == "GET" else b"OK"


@dataclass(frozen=True)
class Client:
    """One connection for the commands, and one for each subscriber of the channel."""

    connection: resp.Connection
    subscribers: list[resp.Connection]

    def send(self, batches: Sequence[Batch]) -> list[Reply]:
        found: list[Reply] = []
        for batch in batches:
            if CURSOR_WORD in batch[0]:
                found.append(self.iterate(batch[0]))
            else:
                found += self.connection.ask(batch)
            found += [subscriber.read() for subscriber in self.subscribers for _ in batch]
        return found

    def iterate(self, command: Command) -> Reply:
        """All elements of an iteration. A server may return one several times."""
        found: set[bytes] = set()
        cursor = b"0"
        while True:
            match self.connection.ask([[cursor if word == CURSOR_WORD else word for word in command]]):
                case [[bytes(cursor), list(elements)]]:
                    found.update(element for element in elements if isinstance(element, bytes))
                case other:
                    raise Failed(f"the reply has no cursor: {other!r:.60}")
            if cursor == b"0":
                return [*found]


def encrypted(stream: socket.socket, authority: Path) -> socket.socket:
    return ssl.create_default_context(cafile=authority).wrap_socket(stream, server_hostname="127.0.0.1")


def connection_on(route: Route, ports: Ports) -> resp.Connection:
    """A server that lacks the route gets the commands on its plain port."""
    if route is Route.CLUSTER and ports.cluster:
        return resp.Connection(resp.connect(ports.cluster))
    if route is Route.HTTP and ports.http:
        return HttpConnection(resp.connect(ports.http))
    if route is Route.TLS and ports.authority:
        return resp.Connection(encrypted(resp.connect(ports.database), ports.authority))
    if route is Route.SEARCH:
        kind = search.IndexConnection if ports.has_search else search.PlainKeysConnection
        return kind(resp.connect(ports.database))
    return resp.Connection(resp.connect(ports.database))


@contextlib.contextmanager
def connected(ports: Ports, route: Route = Route.DATABASE, subscribers: int = 0) -> Iterator[Client | CommandLine]:
    if route is Route.COMMAND_LINE:
        yield CommandLine(ports)
        return
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(connection_on(route, ports)) for _ in range(1 + subscribers)]
        if route is Route.CLUSTER and not ports.cluster:
            # The Cluster port has keys of its own, so the peer keeps them apart too.
            connections[0].ask([[b"SELECT", b"1"]])
        for subscriber in connections[1:]:
            subscriber.ask([[b"SUBSCRIBE", CHANNEL.encode()]])
        yield Client(connection=connections[0], subscribers=connections[1:])
