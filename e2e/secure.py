#!/usr/bin/env python3
"""Takes a cluster of three real nodes from plain connections to TLS and back, under load, and shows that nothing fails.

    python3 e2e/secure.py BINARY [--seconds 3]

Clients write and read through all nodes meanwhile, as in upgrade.py, and change over to TLS and to a password
when all nodes know it. On the way certificates, the key of the gossip and the password are replaced without a
restart. The end: every key has its last value, and whoever has no certificate or password is refused. Needs
nothing but Python.
"""

from __future__ import annotations

import argparse
import contextlib
import ssl
import tempfile
import time
from pathlib import Path

from harness import Client, Node, ReplyError, await_settled, init_cluster, seeded_nodes
from writers import TIMEOUT_S, KeyWriter, found_wrong, repeating, report

FIRST_PORT = 17100
WRITERS = 12
#: What follows which, each on all nodes before the next: the modes of `tls_clients` and `tls_nodes`.
STEPS = [("optional", "off"), ("optional", "optional"), ("required", "required")]


def context(certs: Path) -> ssl.SSLContext:
    """How a client speaks TLS that knows the authority."""
    return ssl.create_default_context(cafile=str(certs / "ca.crt"))


def roll(nodes: list[Node], certs: Path, modes: tuple[str, str], load_s: float) -> None:
    """Restarts one node after the other with other modes."""
    of_clients, of_nodes = modes
    for node in nodes:
        node.shut_down()
        node.options = ["--tls-clients", of_clients, "--tls-nodes", of_nodes, *node.certificate_options(certs)]
        node.http_tls = context(certs) if of_clients == "required" else None
        node.start()
        await_settled(f"{node.name} is back", nodes)
    print(f"all nodes: clients {of_clients}, nodes {of_nodes}", flush=True)
    time.sleep(load_s)


def add_password(nodes: list[Node], password: str) -> None:
    """New connections use it from now on."""
    with contextlib.closing(nodes[0].connect(nodes[0].cluster_port, timeout_s=TIMEOUT_S)) as client:
        client.call("ACL", "SETUSER", "default", f">{password}")
    for node in nodes:
        node.password = password


def replace_secrets(nodes: list[Node], certs: Path, load_s: float) -> None:
    """New certificates, a new key for the gossip and a new password, without a restart."""
    for node in nodes:
        for kind in ("crt", "key"):
            (certs / f"{node.name}.{kind}").unlink()
        node.cli("cert", "node", node.name, "--dir", str(certs))
    old, new = (certs / "gossip.key").read_text().strip(), "5e" * 32
    for keys in ([old, new], [new, old], [new]):
        (certs / "gossip.key").write_text("\n".join(keys))
        # Nodes look at their files every five seconds.
        time.sleep(6)
    with contextlib.closing(nodes[0].connect(nodes[0].cluster_port, timeout_s=TIMEOUT_S)) as client:
        add_password(nodes, "second")
        time.sleep(load_s)
        client.call("ACL", "SETUSER", "default", "<first")
    print("certificates, the gossip's key and the password are new", flush=True)


def refused(node: Node) -> list[str]:
    """What strangers were allowed to do."""
    wrong = []
    attempts = [(None, (), "TLS only"), (node.redis_tls, (), "NOAUTH"), (node.redis_tls, ("first",), "WRONGPASS")]
    for tls, login, expected in attempts:
        try:
            stranger = Client(node.cluster_port, login, tls, timeout_s=TIMEOUT_S)
            wrong.append(f"a stranger reads: {stranger.call('GET', 'client-0-0')}")
        except ReplyError as answer:
            if expected not in str(answer):
                wrong.append(f"a stranger hears {answer}")
        except OSError as error:
            wrong.append(f"a stranger hears nothing: {error}")
    return wrong


def run(nodes: list[Node], certs: Path, load_s: float) -> None:
    nodes[0].cli("cert", "authority", "--dir", str(certs))
    for node in nodes:
        node.cli("cert", "node", node.name, "--dir", str(certs))
    init_cluster(nodes)
    writers = [KeyWriter(number, nodes) for number in range(WRITERS)]
    with repeating(*(writer.take_turn for writer in writers)):
        time.sleep(load_s)
        roll(nodes, certs, STEPS[0], load_s)
        add_password(nodes, "first")
        for node in nodes:
            node.redis_tls = context(certs)
        for writer in writers:
            writer.must_reconnect = True
        time.sleep(load_s)
        for modes in STEPS[1:]:
            roll(nodes, certs, modes, load_s)
        replace_secrets(nodes, certs, load_s)
        strangers = refused(nodes[0])
        for modes in reversed(STEPS[:-1]):
            roll(nodes, certs, modes, load_s)
    report(writers, found_wrong(nodes, writers) + strangers)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("binary", type=Path, help="the binary that the nodes run")
    parser.add_argument("--seconds", type=float, default=3, help="load between two steps (default: 3)")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="secure-") as home, contextlib.ExitStack() as stack:
        nodes = seeded_nodes(options.binary, Path(home), FIRST_PORT, count=3, stack=stack, has_databases=False)
        run(nodes, Path(home, "certs"), options.seconds)


if __name__ == "__main__":
    main()
