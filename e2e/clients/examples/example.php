<?php
// phpredis, for a lab. docs/reference/clients.md explains the settings.

$redis = new Redis();
// Connect and read timeouts. The read timeout is above the node's request timeout (2 s).
$redis->connect("127.0.0.1", 6101, 1.0, null, 0, 3.0);
$redis->set("greeting", "hello");
assert($redis->get("greeting") === "hello");

// phpredis returns false for a server error, as it does for an absent key.
function store(Redis $redis, string $key, string $value): string
{
    $redis->clearLastError();
    try {
        if ($redis->set($key, $value)) {
            return "stored";
        }
    } catch (RedisException $error) {
        return "unknown";       // the connection broke
    }
    $code = explode(" ", $redis->getLastError() ?? "")[0];
    return in_array($code, ["QUORUM", "BUSY", "LOADING"]) ? "not stored" : "unknown";
}
assert(store($redis, "order", "paid") === "stored");

// A Cluster client. phpredis waits for a frozen seed as long as for a command, so it gets one that has just answered.
function cluster(array $seeds): RedisCluster
{
    shuffle($seeds);
    foreach ($seeds as $seed) {
        [$host, $port] = explode(":", $seed);
        try {
            $quick = new Redis();
            $quick->connect($host, (int) $port, 0.5, null, 0, 0.5);
            $quick->ping();
            return new RedisCluster(null, [$seed], 0.5, 3.0);
        } catch (RedisException) {
            continue;
        }
    }
    throw new RedisException("no node answers");
}
$cluster = cluster(["127.0.0.1:7101", "127.0.0.1:7102", "127.0.0.1:7103"]);
$cluster->set("greeting", "hello");
assert($cluster->get("greeting") === "hello");

// Failover on the single-Redis port: ask a Sentinel for a node. If it names none, an application asks the next.
$password = getenv("REDIS_PASSWORD") ?: null;
$sentinel = phpversion("redis") >= "6"
    ? new RedisSentinel(["host" => "127.0.0.1", "port" => 6101, "auth" => $password])
    // phpredis 5 would send null as an empty password.
    : new RedisSentinel("127.0.0.1", 6101, 0.5, null, 0, 0.5, ...($password ? [$password] : []));
[$host, $port] = $sentinel->getMasterAddrByName("mymaster");
$single = new Redis();
$single->connect($host, (int) $port, 0.5, null, 0, 3.0);
if ($password) {
    $single->auth($password);
}
$single->select(3);
$single->multi()->set("a", 1)->incr("b")->exec();
