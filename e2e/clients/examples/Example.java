// Jedis and Lettuce, for a lab. docs/reference/clients.md explains the settings.
import io.lettuce.core.RedisConnectionException;
import io.lettuce.core.RedisURI;
import io.lettuce.core.SocketOptions;
import io.lettuce.core.cluster.ClusterClientOptions;
import io.lettuce.core.cluster.ClusterTopologyRefreshOptions;
import io.lettuce.core.cluster.RedisClusterClient;
import io.lettuce.core.cluster.api.StatefulRedisClusterConnection;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import redis.clients.jedis.*;
import redis.clients.jedis.exceptions.*;
import redis.clients.jedis.providers.ClusterConnectionProvider;

public class Example {
    public static void main(String[] args) {
        // A Cluster client. Connecting and loading the slot map get 500 ms. Commands get 3 s,
        // which is above the node's request timeout (2 s).
        var nodes = Set.of(new HostAndPort("127.0.0.1", 7101), new HostAndPort("127.0.0.1", 7102));
        var quick = DefaultJedisClientConfig.builder().timeoutMillis(500).build();
        var provider = new ClusterConnectionProvider(nodes, quick, new ConnectionPoolConfig(), Duration.ofSeconds(1)) {
            @Override
            public Connection getConnection(CommandArguments command) {
                var connection = super.getConnection(command);
                connection.setSoTimeout(3000);
                return connection;
            }
        };
        var cluster = redis.clients.jedis.RedisClusterClient.builder().nodes(nodes).connectionProvider(provider)
            .maxAttempts(5).maxTotalRetriesDuration(Duration.ofSeconds(5));
        try (var jedis = cluster.build()) {
            System.out.println(store(jedis, "order", "paid"));
        }

        // A Sentinel client for the single-Redis port.
        var password = System.getenv("REDIS_PASSWORD");
        var forSentinels = DefaultJedisClientConfig.builder().password(password).timeoutMillis(500).build();
        var third = DefaultJedisClientConfig.builder().password(password)
            .database(3).socketTimeoutMillis(3000).connectionTimeoutMillis(500).build();
        var sentinels = Set.of(new HostAndPort("127.0.0.1", 6101), new HostAndPort("127.0.0.1", 6102));
        var failover = RedisSentinelClient.builder().masterName("mymaster").clientConfig(third)
            .sentinels(sentinels).sentinelClientConfig(forSentinels);
        try (var single = failover.build()) {
            try (var transaction = single.multi()) {
                transaction.set("a", "1");
                transaction.incr("b");
                transaction.exec();
            }
        }

        // By default Lettuce reloads the slot map only after errors, and at most every 5 s.
        // The timeout of the URI limits how long a refresh waits for a failed node.
        var lettuce = RedisClusterClient.create(List.of(RedisURI.create("redis://127.0.0.1:7101?timeout=500ms")));
        lettuce.setOptions(ClusterClientOptions.builder()
            .socketOptions(SocketOptions.builder().connectTimeout(Duration.ofMillis(500)).build())
            .topologyRefreshOptions(ClusterTopologyRefreshOptions.builder()
                .adaptiveRefreshTriggersTimeout(Duration.ofMillis(500))
                .refreshTriggersReconnectAttempts(1)
                .enablePeriodicRefresh(Duration.ofSeconds(1))
                .build())
            .validateClusterNodeMembership(false) // allow nodes that have just joined
            .build());
        try (var connection = connect(lettuce)) {
            connection.setTimeout(Duration.ofSeconds(3));
            connection.sync().set("greeting", "hello");
        }
        lettuce.shutdown();
    }

    // In a JVM that has just started, the first attempt can take longer than the short timeouts.
    static StatefulRedisClusterConnection<String, String> connect(RedisClusterClient client) {
        for (int attempt = 1; ; attempt++) {
            try {
                return client.connect();
            } catch (RedisConnectionException error) {
                if (attempt == 5) throw error;
            }
        }
    }

    static String store(UnifiedJedis jedis, String key, String value) {
        try {
            jedis.set(key, value);
            return "stored";
        } catch (JedisDataException error) {
            // The first word of a server error is its code.
            return switch (error.getMessage().split(" ")[0]) {
                case "QUORUM", "BUSY", "LOADING" -> "not stored";
                default -> "unknown";
            };
        } catch (JedisException error) {
            return "unknown";
        }
    }
}
