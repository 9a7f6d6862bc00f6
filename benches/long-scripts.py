#!/usr/bin/env python3
"""When scripts are stopped that would never end, and how long other clients wait meanwhile.

    cargo run --release -- lab          # in one terminal
    benches/long-scripts.py [PORT]      # in another; the default is the Cluster port, 7101

The other client reads a key all the time, through the same node. On the single-Redis port a script holds up the writes
of its database, as in Redis.
"""

import select
import socket
import sys
import time

FOR_EVER = "function() while true do end end"
SCRIPTS = {
    "a loop": "while true do end",
    "pcall": f"while true do pcall({FOR_EVER}) end",
    "coroutines": f"while true do coroutine.resume(coroutine.create({FOR_EVER})) end",
    "a pattern": "return ('a'):rep(30000):find(('a-'):rep(6) .. 'b')",
    "commands": "while true do redis.call('incr', KEYS[1]) end",
    "tables": "local t = {} while true do t[#t + 1] = {} end",
    "a string": "local s = 'x' while true do s = s .. s end",
}


def send(connection: socket.socket, *words: str) -> None:
    connection.sendall("".join([f"*{len(words)}\r\n", *(f"${len(word)}\r\n{word}\r\n" for word in words)]).encode())


def measure(port: int, name: str, *words: str) -> None:
    address = ("127.0.0.1", port)
    with socket.create_connection(address, 10) as slow, socket.create_connection(address, 10) as other:
        began, waits_ms = time.monotonic(), list[float]()
        send(slow, *words)
        while not waits_ms or not select.select([slow], [], [], 0)[0]:
            asked = time.monotonic()
            send(other, "GET", "long-scripts:absent")
            if (said := other.recv(4096)) != b"$-1\r\n":
                sys.exit(f"the other client has heard {said!r}")
            waits_ms.append((time.monotonic() - asked) * 1000)
        took_ms, why = (time.monotonic() - began) * 1000, slow.recv(4096).decode().partition(": ")[2].strip()
    waits_ms.sort()
    print(f"{name:12} {took_ms:9.0f} {waits_ms[len(waits_ms) * 99 // 100]:15.2f} {waits_ms[-1]:8.2f}  {why}")


def main() -> None:
    if not all(word.isdigit() for word in sys.argv[1:]):
        sys.exit(__doc__)
    port = int(sys.argv[1]) if sys.argv[1:] else 7101
    print("script       ended, ms  others: p99 ms  longest")
    measure(port, "none", "BLPOP", "long-scripts:key", "1")
    for name, script in SCRIPTS.items():
        measure(port, name, "EVAL", script, "1", "long-scripts:key")


if __name__ == "__main__":
    main()
