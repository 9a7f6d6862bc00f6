"""Celery for ../outage.py: pushes jobs, each of which prints the time when it runs."""

import os
import sys
import time
from typing import Any

import celery  # type: ignore[import-not-found]

options: dict[str, Any] = {
    "socket_timeout": 1,
    "socket_connect_timeout": 0.5,
    "health_check_interval": 0.5,
}
broker = f"{os.environ['URL']}/5"
if os.environ["MODE"] == "Sentinel":
    broker = ";".join(f"sentinel://{node}/6" for node in os.environ["NODES"].split(","))
    quick = {"socket_timeout": 0.1, "socket_connect_timeout": 0.1}
    options |= {"master_name": os.environ["LISTED_MASTER"], "sentinel_kwargs": quick}
app = celery.Celery("ticks", broker=broker, broker_transport_options=options, broker_channel_error_retry=True)
OUTPUT = os.dup(sys.stdout.fileno())


def tick() -> None:
    os.write(OUTPUT, f"{int(time.time() * 1000)}\n".encode())


task = app.task(name="tick")(tick)
if os.fork() == 0:
    app.worker_main(["--quiet", "worker", "--pool=solo", "--without-mingle", "--without-gossip", "--without-heartbeat"])
    sys.exit()
while True:
    time.sleep(0.2)
    try:
        task.delay()
    except Exception as error:
        print(repr(error), file=sys.stderr)
