"""redis-py, for a lab. docs/reference/clients.md explains the settings."""

# mypy: disable-error-code="import-not-found"

import os
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.cluster import ClusterNode, RedisCluster
from redis.retry import Retry
from redis.sentinel import Sentinel

options: dict[str, Any] = {"socket_timeout": 3, "socket_connect_timeout": 0.5, "retry": Retry(NoBackoff(), 0)}

standalone = redis.Redis(host="127.0.0.1", port=6101, **options)

password = os.environ.get("REDIS_PASSWORD")
addresses = [("127.0.0.1", port) for port in (6101, 6102, 6103)]
sentinel = Sentinel(addresses, sentinel_kwargs={**options, "socket_timeout": 0.5, "password": password}, **options)
master = sentinel.master_for("mymaster", db=3, password=password)
master.pipeline().set("a", 1).incr("b").execute()

nodes = [ClusterNode("127.0.0.1", port) for port in (7101, 7102, 7103)]
cluster = RedisCluster(startup_nodes=nodes, **options)
cluster.mget_nonatomic(["a", "b"])  # the client, not the server, refuses `mget` across slots


def store(client: redis.Redis | RedisCluster, key: str, value: str) -> str:
    try:
        client.set(key, value)
        return "stored"
    except redis.BusyLoadingError:  # LOADING
        return "not stored"
    except redis.ResponseError as error:
        return "unknown" if str(error).startswith("UNKNOWN") else "not stored"
    except (redis.ConnectionError, redis.TimeoutError):
        return "unknown"


for client in (standalone, master, cluster):
    assert store(client, "order", "paid") == "stored"
