"""My database. So far it keeps its data in memory, and talks to no other node."""

from mds import Context, Json, Node, Request, serve


class Database(Node):
    def __init__(self, ctx: Context, log: list[Json]) -> None:
        """The node starts, or restarts after a crash. `log` has its synced records, oldest first."""
        self.values: dict[str, str] = {}

    def on_request(self, ctx: Context, id: int, request: Request) -> None:
        if request["type"] == "get":
            ctx.reply(id, {"type": "value", "value": self.values.get(request["key"])})
        elif request["type"] == "put":
            self.values[request["key"]] = request["value"]
            ctx.reply(id, {"type": "written"})
        else:
            ctx.reply(id, {"type": "failed"})

    def on_message(self, ctx: Context, sender: int, message: Json) -> None:
        """A message of `ctx.send` arrives."""

    def on_timer(self, ctx: Context, timer: Json) -> None:
        """A timer of `ctx.set_timer` fires."""


if __name__ == "__main__":
    serve(Database)
