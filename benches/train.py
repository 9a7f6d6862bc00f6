#!/usr/bin/env python3
"""Runs the workload from which the packages get their profile for profile-guided optimisation (PGO).

deploy/package/compile calls it with an instrumented binary. The compiler optimises code that never runs here for size,
so the workload covers both Redis ports, the usual data types, scripts, reads from the engine, and a backup with its
restore. Any failed request fails the run.
"""

import argparse
import dataclasses
import os
import signal
import subprocess
import sys

from compare import resp, workloads
from compare.workloads import Steps
from measure import generator
from measure.lab import Lab

SECONDS_PER_LOAD = 0.25
COMMAND_S_MAX = 600

#: What the benchmark's applications leave out.
FURTHER_STEPS = [
    Steps("set-members", "A long set", ("SADD members {key}", "SISMEMBER members {key}")),
    Steps("hash-fields", "A long hash", ("HSET fields {key} {new}", "HEXISTS fields {key}")),
    Steps("short-hash", "A short hash", ("HSET short {key} {new}",), keys=300),
    Steps("capped-list", "A capped list", ("LPUSH recent {value}", "LTRIM recent 0 999")),
    Steps("several-keys", "Several keys", ("MSET a:{key} 1 b:{key} 2 c:{key} 3", "DEL a:{key}")),
    Steps("sketch", "A HyperLogLog", ("PFADD sketch {key}",)),
    # The driver accepts no string as a reply, so a script drops those of XADD and RPOP.
    Steps("job", "A job in a script", (
        "EVAL redis.call('XADD',KEYS[1],'MAXLEN','~',1000,'*','job',ARGV[1]);redis.call('LPUSH',KEYS[2],ARGV[1]);"
        "return(#redis.call('RPOP',KEYS[2])) 2 events jobs {value}",)),
]


def drive(port: int, all_steps: list[Steps]) -> None:
    for steps in all_steps:
        for load in workloads.LOADS:
            resp.drive(port, dataclasses.replace(steps, clients=load.clients, pipeline=load.pipeline), SECONDS_PER_LOAD)


def train(lab: Lab) -> None:
    database_port = 6101 + lab.port_offset
    cluster_port = 7101 + lab.port_offset
    reads = [Steps("get", "`GET`", workloads.GET)]
    applications = [steps for steps in workloads.APPLICATIONS
                    if isinstance(steps, Steps) and steps.clients > 1 and steps.pipeline == 1]
    resp.load(database_port, workloads.KEYS)
    resp.call(database_port, "SCRIPT", "LOAD", workloads.UNLOCK)
    drive(database_port, [*applications, *FURTHER_STEPS])
    resp.load(cluster_port, workloads.KEYS)
    drive(cluster_port, [*reads, *workloads.COMMANDS])
    # After a restart, reads go to the engine.
    lab.stop()
    lab.start()
    drive(database_port, reads)
    drive(cluster_port, reads)


def back_up_and_restore(lab: Lab) -> None:
    location = os.path.join(lab.directory, "backup")
    for arguments in (["create", location], ["restore", location, "--replace", "--no-undo"]):
        command = [lab.binary, "backup", *arguments, "--node", f"127.0.0.1:{8101 + lab.port_offset}"]
        done = subprocess.run(command, env=lab.environment, capture_output=True, text=True, timeout=COMMAND_S_MAX)
        if done.returncode != 0:
            raise generator.Failed(f"backup {arguments[0]}: {done.stderr.strip()}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath, help="a build of mydatastore")
    parser.add_argument("--port-offset", type=int, default=3000, help="added to all ports (default: %(default)s)")
    args = parser.parse_args()
    # An exception unwinds the `with` blocks that end the nodes.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped"))

    print("training on one node, with I/O threads", file=sys.stderr)
    single = Lab(nodes=1, port_offset=args.port_offset, binary=args.binary)
    single.environment["MYDATASTORE_IO_THREADS"] = "1"
    with single:
        train(single)
        back_up_and_restore(single)

    print("training on three nodes", file=sys.stderr)
    cluster = Lab(nodes=3, port_offset=args.port_offset, binary=args.binary, epoch_interval_ms=10_000)
    cluster.environment["MYDATASTORE_IO_THREADS"] = "0"
    with cluster:
        train(cluster)


if __name__ == "__main__":
    try:
        main()
    except (generator.Failed, OSError) as failure:
        sys.exit(f"error: {failure}")
