<?php
// phpredis: see ../outage.py. It keeps its connection until a request fails.

function connect(array $nodes): Redis|RedisCluster
{
    shuffle($nodes);
    if (getenv("MODE") === "Cluster") {
        return new RedisCluster(null, $nodes, 0.5, 3.0);
    }
    foreach ($nodes as $node) {
        [$host, $port] = explode(":", $node);
        try {
            $sentinel = new Redis();
            $sentinel->connect($host, (int) $port, 0.5, null, 0, 0.5);
            if ($master = $sentinel->rawCommand("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")) {
                $client = new Redis();
                $client->connect($master[0], (int) $master[1], 0.5, null, 0, 3.0);
                return $client;
            }
        } catch (RedisException) {
            continue;
        }
    }
    throw new RedisException("no node is serving");
}

while (true) {
    [$key, $failure] = ["load:" . random_int(0, 9999), ""];
    try {
        $client ??= connect(explode(",", getenv("NODES")));
        if (!$client->set($key, "v") || !$client->get($key)) {
            throw new RedisException($client->getLastError() ?? "no value");
        }
    } catch (RedisException | RedisClusterException $error) {
        [$client, $failure] = [null, $error->getMessage()];
    }
    printf("%d %s\n", microtime(true) * 1000, $failure);
    usleep(getenv("PAUSE_MS") * 1000);
}
