<?php
// phpredis: see ../outage.py. It keeps its connection until a request fails.

function connect(array $nodes): Redis|RedisCluster
{
    shuffle($nodes);
    foreach ($nodes as $node) {
        [$host, $port] = explode(":", $node);
        try {
            $quick = new Redis();
            $quick->connect($host, (int) $port, 0.5, null, 0, 0.5);
            if (getenv("MODE") === "Cluster") {
                $quick->ping();
                return new RedisCluster(null, [$node], 0.5, 3.0);
            }
            if ($master = $quick->rawCommand("SENTINEL", "GET-MASTER-ADDR-BY-NAME", getenv("MASTER"))) {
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
