"""Runs `redis-benchmark`, for a number of requests or for a time."""

import csv
import math
import re
import subprocess

from compare.resp import Driven
from compare.workloads import Load, Test
from measure.generator import Failed

PROGRAM = "redis-benchmark"
#: The length of the values in its built-in tests.
VALUE_BYTES = 3
RUN_S_MAX = 120
#: The first run of a measurement finds the rate with this many requests, and as many again for each 20 in flight.
FIRST_REQUESTS = 200
#: The intended length of the later runs. The upper bound limits the effect of a wrong rate.
RUN_S = (0.1, 2.0)


def version(program: str) -> str:
    said = subprocess.run([program, "--version"], capture_output=True, text=True, timeout=RUN_S_MAX).stdout
    return found[0] if (found := re.search(r"\d+\.\d+\.\d+", said)) else "(unknown version)"


def send(program: str, port: int, test: Test, load: Load, requests: float) -> Driven:
    """Sends at least so many requests. An error reply fails the run."""
    count = math.ceil(requests / load.pipeline) * load.pipeline
    options = ["-h", "127.0.0.1", "-p", port, "-c", load.clients, "-P", load.pipeline, "-n", count, "-r", test.keys]
    command = [program, "--csv", *map(str, options), *(test.command.split() or ["-t", test.name])]
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=RUN_S_MAX)
    except subprocess.TimeoutExpired as error:
        raise Failed(f"{PROGRAM} did not end within {RUN_S_MAX} s") from error
    rates = [float(row.get("rps") or 0) for row in csv.DictReader(done.stdout.splitlines())]
    if done.returncode or len(rates) != 1 or not 0 < rates[0] < math.inf:
        raise Failed(f"{PROGRAM}: {done.stderr.strip() or done.stdout.strip()}")
    return Driven(count, rates[0])


def drive(program: str, port: int, test: Test, load: Load, seconds: float) -> Driven:
    """The program has no time limit, so it is run again until the times that it reports add up to `seconds`."""
    ops, took_s, requests = 0, 0.0, FIRST_REQUESTS * (1 + load.clients * load.pipeline / 20)
    while took_s < seconds:
        driven = send(program, port, test, load, requests)
        ops, took_s = ops + driven.ops, took_s + driven.ops / driven.per_s
        requests = driven.per_s * min(max(seconds - took_s, RUN_S[0]), RUN_S[1])
    return Driven(ops, ops / took_s)
