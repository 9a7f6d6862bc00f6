"""Celery for ../outage.py: pushes jobs, each of which prints the time when it runs."""

import os
import socket
import sys
import time
from typing import Any

import celery  # type: ignore[import-not-found]

options: dict[str, Any] = {
    "socket_timeout": 3,
    "socket_connect_timeout": 0.5,
    "health_check_interval": 1,
    "socket_keepalive": True,
    "socket_keepalive_options": {socket.TCP_KEEPIDLE: 1, socket.TCP_KEEPINTVL: 1, socket.TCP_USER_TIMEOUT: 3000},
}
broker = f"{os.environ['URL']}/5"
if os.environ["MODE"] == "Sentinel":
    broker = ";".join(f"sentinel://{node}/6" for node in os.environ["NODES"].split(","))
    options |= {"master_name": "mymaster", "sentinel_kwargs": {"socket_timeout": 0.5}}
app = celery.Celery("ticks", broker=broker, broker_transport_options=options)
OUTPUT = os.dup(sys.stdout.fileno())


def tick() -> None:
    os.write(OUTPUT, f"{int(time.time() * 1000)}\n".encode())


task = app.task(name="tick")(tick)
if os.fork() == 0:
    # A supervisor, as in production: the worker exits when a command is refused with QUORUM.
    while os.fork() != 0:
        os.wait()
        print("the worker has exited", file=sys.stderr)
    app.worker_main(["--quiet", "worker", "--pool=solo", "--without-mingle", "--without-gossip"])
    sys.exit()
while True:
    time.sleep(0.2)
    try:
        task.delay()
    except Exception as error:
        print(repr(error), file=sys.stderr)
