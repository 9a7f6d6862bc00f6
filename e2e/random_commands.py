"""Random Redis commands, drawn from the templates in redis/commands.txt."""

from __future__ import annotations

import random
import re
from dataclasses import dataclass
from pathlib import Path

KEYS = {kind: [f"{kind}1", f"{kind}1", f"{kind}2"] for kind in "khlszx"}
WORDS = {
    **KEYS,
    "any": [key for keys in KEYS.values() for key in keys],
    "m": ["a", "b", "c", "d", "1", ""],
    "v": ["a", "hello", "0", "7", "-3", "1.5", ""],
    "g": ["g1", "g1", "g2"],
    "n": ["0", "1", "2", "3", "5"],
    "i": ["0", "1", "2", "-1", "-2", "5", "-100", "100"],
    "f": ["0", "1", "2", "-1.5", "0.1", "3.25", "1e17", "1.5e-7", "inf", "-inf"],
    "half": ["0.5", "-2", "1e2", "x", "inf"],
    "score": ["-inf", "+inf", "0", "1", "(1", "2", "(3.25"],
    "lex": ["-", "+", "[a", "(a", "[c", "(d"],
    "id": ["0", "1", "1-1", "2-0", "3-0", "3-1", "5-0", "5-1", "5-2"],
    "at": ["4102444800000", "4102444801500", "1"],
    "wait": ["0.002", "0.002", "-1", "x"],
}
WRONG = ["x", "", "-1", "0", "2", "1.5", "nan", "99999999999999999999", "NX", "COUNT", "LIMIT", "WITHSCORES"]
HYPERLOGLOGS = ["p1", "p2"]
KEY_NAMES = sorted({*WORDS["any"], "lex", "g", "idem", *HYPERLOGLOGS})


@dataclass
class Command:
    words: list[str]
    is_unordered: bool = False


def templates_for(kind: str) -> list[str]:
    """The templates for one kind of server: `@redis7`, `@redis8` or `@valkey`."""
    lines = Path(__file__).with_name("redis").joinpath("commands.txt").read_text(encoding="utf-8").splitlines()
    lines = [line.removeprefix(kind) for line in lines]
    return [one.strip() for line in lines if line and line[0] not in "#@" for one in line.split(";")]


def draw(template: str, lot: random.Random) -> Command:
    text = re.sub(r"\[(.*?)\]", lambda part: lot.choice([part[1], ""]), template.lstrip("!~"))
    text = re.sub(r"\((.*?)\)", lambda part: lot.choice(part[1].split("|")), text)

    def filled(kind: re.Match[str]) -> str:
        return lot.choice(WORDS["any" if kind[1] in KEYS and lot.random() < 0.03 else kind[1]])

    words = [re.sub(r"<(\w+)>", filled, word) for word in text.split()]
    if not template.startswith("!") and lot.random() < 0.15:
        place = lot.randint(1, len(words))
        words[place : place + lot.randint(0, 1)] = lot.sample(WRONG, lot.randint(0, 1))
    return Command(words, "~" in template[:2])


def resize(lot: random.Random) -> list[str]:
    """A command that takes a value across the sizes at which it gets or loses pages."""
    members = [f"member-{number}" for number in lot.sample(range(1500), lot.choice([40, 300, 700]))]
    pairs = [word for member in members for word in (member.removeprefix("member-"), member)]
    return lot.choice(
        [
            ["HSET", "h1", *pairs],
            ["HDEL", "h1", *pairs[::2]],
            ["SADD", "s1", *members],
            ["SREM", "s1", *members],
            ["ZADD", "z1", *pairs],
            ["ZREMRANGEBYRANK", "z1", "3", "-3"],
            ["RPUSH", "l1", *members],
            ["LTRIM", "l1", "2", "20"],
            ["SETRANGE", "k2", str(lot.randrange(200_000)), "far"],
        ]
    )
