"""Connects your nodes to the judge, by the protocol of stage-protocol.md. Needs Python 3.15."""

import io
import json
import os
import sys
import threading
import time
import traceback
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Literal, TypedDict

#: A message, a timer or a record. It travels as JSON: tuples come back as lists, and the keys of a dict as strings.
type Json = Any
#: A counter for each node, with the node's number as a string.
type VersionVector = dict[str, int]

#: One call with more effects is taken for an endless loop.
EFFECTS_MAX = 49_000
_MASK = 0xFFFFFFFF
_encode = json.JSONEncoder(separators=(",", ":"), allow_nan=False).encode


class Get(TypedDict):
    type: Literal["get", "get_local"]
    key: str


class Put(TypedDict):
    type: Literal["put"]
    key: str
    value: str
    context: VersionVector


class CompareAndSet(TypedDict):
    type: Literal["cas"]
    key: str
    expected: str | None
    value: str


class Found(TypedDict):
    """The value of the key: the answer to a read, or to a compare-and-set that expected another."""

    type: Literal["value", "mismatch"]
    value: str | None


class Siblings(TypedDict):
    type: Literal["siblings"]
    values: list[str]
    context: VersionVector


class Outcome(TypedDict):
    """The write has taken effect, or the request never will."""

    type: Literal["written", "failed"]


type Request = Get | Put | CompareAndSet
type Response = Found | Siblings | Outcome


class Context:
    """A node's network, disk and clock. What the node asks for happens in the order of its calls."""

    #: This node.
    id: int
    #: All nodes in ascending order, including this one and those that are down.
    members: list[int]
    #: This node's wall clock, in milliseconds.
    now: float

    def _begin(self, event: Json) -> None:
        self.id = event["node"]
        self.members = event["members"]
        self.now = event["now"]
        self._seed: int = event["seed"]
        self._effects: list[str] = []

    def _add(self, effect: Json) -> None:
        if len(self._effects) >= EFFECTS_MAX:
            raise RuntimeError(f"one call has {EFFECTS_MAX} effects, which looks like an endless loop")
        # Encoded at once, so that later changes of a message do not travel with it.
        self._effects.append(_encode(effect))

    @property
    def peers(self) -> list[int]:
        """The members without this node."""
        return [member for member in self.members if member != self.id]

    def send(self, to: int, message: Json) -> None:
        """Sends a message. Give it a "type", by which the judge names it."""
        self._add({"send": {"to": to, "message": message}})

    def reply(self, id: int, response: Response) -> None:
        """Answers a client. Any node may answer, and the first answer counts."""
        self._add({"reply": {"id": id, "response": response}})

    def set_timer(self, delay_ms: float, timer: Json = None) -> None:
        """Calls `on_timer` once. Only a crash cancels a timer."""
        self._add({"set_timer": {"delay": delay_ms, "timer": timer}})

    def append(self, record: Json) -> None:
        """Appends a record to the log. Until a sync has ended, a crash loses it."""
        self._add({"append": record})

    def sync(self) -> None:
        """Makes the log durable. What the node sends after this call leaves only then."""
        self._add("sync")

    def note(self, text: str) -> None:
        """Adds a line to the trace of a failing run, as `print` does."""
        self._add({"note": str(text)})

    def report_alive(self, nodes: Iterable[int]) -> None:
        """Stage 9: tells the judge which nodes this one believes to be alive."""
        self._add({"report_alive": list(nodes)})

    def report_leader(self, term: int, leader: int) -> None:
        """Stages 10 and 11: tells the judge that this node has won a term, or has learned who has."""
        self._add({"report_leader": {"term": term, "leader": leader}})

    def report_applied(self, index: int, id: int | None) -> None:
        """Stage 11: tells the judge that this node applies an entry, with the ID of its request if it has one."""
        self._add({"report_applied": {"index": index, "id": id}})

    def random(self, bound: int) -> int:
        """A whole number below `bound`, which follows from the run's seed."""
        self._seed = (self._seed + 0x9E3779B9) & _MASK
        return _mix(self._seed) * bound >> 32

    @staticmethod
    def hash(text: str) -> int:
        """A 32-bit hash that is equal on all nodes and in all runs."""
        bits = 0x811C9DC5
        for letter in text:
            bits = (bits ^ ord(letter)) * 0x01000193 & _MASK
        return _mix(bits)


def _mix(bits: int) -> int:
    """The finalizer of MurmurHash3."""
    bits = (bits ^ bits >> 16) * 0x85EBCA6B & _MASK
    bits = (bits ^ bits >> 13) * 0xC2B2AE35 & _MASK
    return bits ^ bits >> 16


class Node:
    """One process of a database. Keep all its state in `self`: a crash replaces the object."""

    def __init__(self, ctx: Context, log: list[Json]) -> None:
        """The node starts. `log` has its synced records, oldest first."""

    def on_request(self, ctx: Context, id: int, request: Request) -> None:
        """A client asks for something, and waits up to a second for `ctx.reply`."""
        raise NotImplementedError("the node has no method on_request")

    def on_message(self, ctx: Context, sender: int, message: Json) -> None:
        raise NotImplementedError("the node has no method on_message")

    def on_timer(self, ctx: Context, timer: Json) -> None:
        raise NotImplementedError("the node has no method on_timer")


class _Notes(io.StringIO):
    """Turns each printed line into a note, because standard output belongs to the protocol."""

    def __init__(self, ctx: Context) -> None:
        super().__init__()
        self.ctx = ctx
        self.unfinished = ""

    def write(self, text: str) -> int:
        *lines, self.unfinished = (self.unfinished + text).split("\n")
        for line in lines:
            self.ctx.note(line)
        return len(text)


def _with_line(text: str, stack: traceback.StackSummary) -> str:
    """Adds the innermost line of the student's own files."""
    for frame in reversed(stack):
        file = Path(frame.filename)
        if file != Path(__file__) and file.is_relative_to(Path(__file__).parent):
            return f"{text} (at {file.name}:{frame.lineno})"
    return text


def _describe(error: Exception) -> str:
    return _with_line(f"{type(error).__name__}: {error}", traceback.extract_tb(error.__traceback__))


class _Watchdog(threading.Thread):
    """Prints the line of a call that does not return, before the judge ends the program."""

    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.watched = threading.get_ident()
        #: The event of the call in progress.
        self.event: Json = None

    def run(self) -> None:
        while True:
            event = self.event
            time.sleep(1)
            if event is not None and event is self.event:
                stack = traceback.extract_stack(sys._current_frames()[self.watched])
                print(_with_line("A call has not returned for a second", stack), file=sys.stderr)
                self.event = None


def serve(node_type: type[Node]) -> None:
    """Runs all nodes of the cluster, until the judge ends."""
    nodes: dict[int, Node] = {}
    ctx = Context()
    watchdog = _Watchdog()
    watchdog.start()
    # What was printed outside of a node is still in the buffer, and goes to standard error.
    answers = os.fdopen(os.dup(sys.stdout.fileno()), "w")
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
    sys.stdout.flush()
    sys.stdout = _Notes(ctx)
    for line in sys.stdin.buffer:
        event = json.loads(line.decode())
        ctx._begin(event)
        watchdog.event = event
        try:
            match event["event"]:
                case "start":
                    nodes[ctx.id] = node_type(ctx, event["log"])
                case "request":
                    nodes[ctx.id].on_request(ctx, event["id"], event["request"])
                case "message":
                    nodes[ctx.id].on_message(ctx, event["from"], event["message"])
                case "timer":
                    nodes[ctx.id].on_timer(ctx, event["timer"])
        except Exception as error:
            ctx._effects.append(_encode({"error": _describe(error)}))
        watchdog.event = None
        answers.write(f"[{','.join(ctx._effects)}]\n")
        answers.flush()
