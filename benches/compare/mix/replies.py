"""Decides whether two servers gave the same replies. Each form leaves out what correct servers may differ in."""

from collections.abc import Callable, Sequence

from compare.resp import Reply
from measure.generator import Failed

SECONDS_PER_DAY = 86_400

Form = Callable[[Reply], object]


def exact(reply: Reply) -> object:
    return reply


def unordered(reply: Reply) -> object:
    return sorted(reply, key=repr) if isinstance(reply, list) else reply


def fields(reply: Reply) -> object:
    """Names and values in turn, with the names in any order."""
    return dict(zip(reply[::2], reply[1::2], strict=False)) if isinstance(reply, list) else reply


def hashes(reply: Reply) -> object:
    """Pairs of a key and its `fields`, in any order."""
    if not isinstance(reply, list):
        return reply
    return [[fields(part) for part in pair] for pair in sorted(reply, key=repr) if isinstance(pair, list)]


def whole_days(reply: Reply) -> object:
    """A time to live. The servers are not asked in the same second."""
    return reply // SECONDS_PER_DAY if isinstance(reply, int) else reply


def has_version(reply: Reply) -> object:
    """The text of `INFO`, whose figures describe the server itself."""
    return isinstance(reply, bytes) and b"redis_version:" in reply


def check(form: Form, ours: Sequence[Reply], theirs: Sequence[Reply]) -> None:
    for our_reply, their_reply in zip(ours, theirs, strict=True):
        if form(our_reply) != form(their_reply):
            raise Failed(f"the replies differ: {our_reply!r:.60} here, and {their_reply!r:.60} from the peer")
