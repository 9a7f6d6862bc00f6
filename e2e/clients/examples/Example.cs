// StackExchange.Redis, for a lab. docs/reference/clients.md explains the settings.
using StackExchange.Redis;

var options = new ConfigurationOptions
{
    EndPoints = { "127.0.0.1:7101", "127.0.0.1:7102", "127.0.0.1:7103" },
    AbortOnConnectFail = false,     // keep trying while no node is reachable
    AsyncTimeout = 5000,            // above the node's request timeout (2 s)
};
var redis = await ConnectionMultiplexer.ConnectAsync(options);
var database = redis.GetDatabase();
Console.WriteLine(await Store("order", "paid"));

async Task<string> Store(string key, string value)
{
    try
    {
        await database.StringSetAsync(key, value);
        return "stored";
    }
    catch (RedisServerException error)
    {
        // The first word of a server error is its code.
        return error.Message.Split(' ')[0] is "QUORUM" or "BUSY" or "LOADING" ? "not stored" : "unknown";
    }
    catch (Exception error) when (error is RedisConnectionException or RedisTimeoutException)
    {
        return "unknown";
    }
}
