"""redis-py: see ../failover.py and ../outage.py."""
import os
import random
import sys
import threading
import time

import redis
from redis.backoff import NoBackoff
from redis.cluster import ClusterNode, RedisCluster
from redis.retry import Retry
from redis.sentinel import Sentinel

names = [node.split(":") for node in os.environ["NODES"].split(",")]
nodes = [ClusterNode(host, int(port)) for host, port in names]
reads_replicas = os.environ.get("READ") == "replicas"
timeouts = {"socket_timeout": 3, "socket_connect_timeout": 0.5, "retry": Retry(NoBackoff(), 0)}
if os.environ.get("MODE") == "Sentinel":
    quick = {**timeouts, "socket_timeout": 0.5}
    sentinel = Sentinel([(node.host, node.port) for node in nodes], sentinel_kwargs=quick, **timeouts)
    client = sentinel.master_for(os.environ["LISTED_MASTER"])
else:
    client = RedisCluster(startup_nodes=nodes, read_from_replicas=reads_replicas, **timeouts)
ended = threading.Event()
threading.Thread(target=lambda: (sys.stdin.read(), ended.set()), daemon=True).start()
while not ended.wait(int(os.environ.get("PAUSE_MS", "2")) / 1000):
    key, said = f"load:{random.randrange(10_000)}", ""
    try:
        client.set(key, "v")
        client.get(key)
    except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
        said = f"{type(error).__name__}: {error}"
    print(int(time.time() * 1000), said, flush=True)
