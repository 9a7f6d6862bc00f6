"""Makes the commands of a template. They are made once, so that all servers get the same."""

import itertools
import random

from compare import resp
from compare.mix.cases import Template

Command = list[bytes]
#: The commands that a client sends before it reads their replies.
Batch = list[Command]


class Source:
    """The operations of one template. Each call of `take` continues where the last one ended."""

    def __init__(self, template: Template) -> None:
        self.template = template
        self.numbers = itertools.count()
        self.key = 0

    def __getitem__(self, placeholder: str) -> int | str:
        match placeholder:
            case "key":
                return self.key
            case "any":
                return random.randrange(self.template.keys)
            case "new":
                return next(self.numbers)
            case "value":
                return resp.letters(self.template.value_bytes).decode()
            case _:
                raise KeyError(placeholder)

    def operation(self) -> list[Command]:
        self.key = random.randrange(self.template.keys)
        return [command.split() for command in self.template.commands.format_map(self).encode().split(b";")]

    def take(self, ops: int) -> list[Batch]:
        """Without a pipeline, each command of an operation waits for the reply to the one before."""
        operations = [self.operation() for _ in range(ops)]
        if self.template.pipeline == 1:
            return [[command] for operation in operations for command in operation]
        groups = itertools.batched(operations, self.template.pipeline, strict=False)
        return [list(itertools.chain.from_iterable(group)) for group in groups]
