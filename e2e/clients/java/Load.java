// Jedis and Lettuce: see ../failover.py and ../outage.py.

import io.lettuce.core.ReadFrom;
import io.lettuce.core.RedisConnectionException;
import io.lettuce.core.RedisURI;
import io.lettuce.core.SocketOptions;
import io.lettuce.core.cluster.ClusterClientOptions;
import io.lettuce.core.cluster.ClusterTopologyRefreshOptions;
import io.lettuce.core.cluster.RedisClusterClient;
import io.lettuce.core.cluster.api.StatefulRedisClusterConnection;
import java.time.Duration;
import java.util.Arrays;
import java.util.Random;
import java.util.function.Consumer;
import java.util.stream.Collectors;
import redis.clients.jedis.CommandArguments;
import redis.clients.jedis.Connection;
import redis.clients.jedis.ConnectionPoolConfig;
import redis.clients.jedis.DefaultJedisClientConfig;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.RedisSentinelClient;
import redis.clients.jedis.UnifiedJedis;
import redis.clients.jedis.providers.ClusterConnectionProvider;

public class Load {
    public static void main(String[] args) throws Exception {
        String[] nodes = System.getenv("NODES").split(",");
        Consumer<String> setAndGet = args[0].equals("jedis") ? jedis(nodes) : lettuce(nodes);
        Thread end = new Thread(() -> {
            try {
                while (System.in.read() >= 0) {}
            } catch (Exception ignored) {
            }
            System.exit(0);
        });
        end.setDaemon(true);
        end.start();
        Random random = new Random();
        while (true) {
            String said = "";
            try {
                setAndGet.accept("load:" + random.nextInt(10_000));
            } catch (Exception error) {
                said = error.toString().replace('\n', ' ');
            }
            System.out.println(System.currentTimeMillis() + " " + said);
            Thread.sleep(Long.parseLong(System.getenv().getOrDefault("PAUSE_MS", "2")));
        }
    }

    static Consumer<String> jedis(String[] nodes) {
        var addresses = Arrays.stream(nodes).map(HostAndPort::from).collect(Collectors.toSet());
        var config = DefaultJedisClientConfig.builder().socketTimeoutMillis(3000).connectionTimeoutMillis(500).build();
        var quick = DefaultJedisClientConfig.builder().timeoutMillis(500).build();
        UnifiedJedis client = "Sentinel".equals(System.getenv("MODE"))
            ? RedisSentinelClient.builder().masterName(System.getenv("MASTER")).clientConfig(config)
                .sentinels(addresses).sentinelClientConfig(quick).build()
            : redis.clients.jedis.RedisClusterClient.builder().nodes(addresses).connectionProvider(
                new ClusterConnectionProvider(addresses, quick, new ConnectionPoolConfig(), Duration.ofSeconds(1)) {
                    @Override
                    public Connection getConnection(CommandArguments command) {
                        var connection = super.getConnection(command);
                        connection.setSoTimeout(3000);
                        return connection;
                    }
                }).maxAttempts(5).maxTotalRetriesDuration(Duration.ofSeconds(5)).build();
        return key -> {
            client.set(key, "v");
            client.get(key);
        };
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

    static Consumer<String> lettuce(String[] nodes) {
        var client = RedisClusterClient.create(
            Arrays.stream(nodes).map(node -> RedisURI.create("redis://" + node + "?timeout=500ms")).toList());
        // Off by default: without it Lettuce never hears of nodes that come.
        var refresh = ClusterTopologyRefreshOptions.builder()
            .enablePeriodicRefresh(Duration.ofSeconds(1))
            // Else it looks once in 5 seconds, however much happens.
            .adaptiveRefreshTriggersTimeout(Duration.ofMillis(500))
            .refreshTriggersReconnectAttempts(1)
            .build();
        client.setOptions(ClusterClientOptions.builder()
            .topologyRefreshOptions(refresh)
            .socketOptions(SocketOptions.builder().connectTimeout(Duration.ofMillis(500)).build())
            // A node that has just come is asked as soon as another one names it.
            .validateClusterNodeMembership(false)
            .build());
        var connection = connect(client);
        connection.setTimeout(Duration.ofSeconds(3));
        if ("replicas".equals(System.getenv("READ"))) {
            connection.setReadFrom(ReadFrom.REPLICA);
        }
        var commands = connection.sync();
        return key -> {
            commands.set(key, "v");
            commands.get(key);
        };
    }
}
