"""Hosts as network namespaces on a bridge, without a route to the outside. It needs root and iproute2."""

from __future__ import annotations

import contextlib
import os
import subprocess


def shell(script: str) -> None:
    subprocess.run(["sh", "-ec", script], check=True)


def address(node: int) -> str:
    return f"10.77.0.{10 + node}"


def add_bridge() -> None:
    shell("ip link set lo up; ip link add hub type bridge; ip addr add 10.77.0.1/24 dev hub; ip link set hub up")


def add_host(node: int, stack: contextlib.ExitStack) -> list[str]:
    """Connects a new network namespace to the bridge. Returns the command that runs a program in it."""
    space = f"mds-clients-{os.getpid()}-{node}"
    shell(f"ip netns add {space}")
    stack.callback(shell, f"ip netns del {space}")
    shell(f"""ip link add port{node} type veth peer name eth0 netns {space}
        ip link set port{node} master hub up
        ip -n {space} addr add {address(node)}/24 dev eth0
        ip -n {space} link set eth0 up; ip -n {space} link set lo up""")
    return ["ip", "netns", "exec", space]
