# redis-rb, for a lab. docs/reference/clients.md explains the settings.
require "redis"

# A standalone client, without retries.
redis = Redis.new(host: "127.0.0.1", port: 6101, timeout: 3, reconnect_attempts: 0)
redis.set("greeting", "hello")
raise unless redis.get("greeting") == "hello"

# A Sentinel client for the single-Redis port.
password = ENV["REDIS_PASSWORD"]
sentinels = [6101, 6102, 6103].map { |port| { host: "127.0.0.1", port: port, password: password } }
single = Redis.new(url: "redis://mymaster", sentinels: sentinels, role: :master, db: 3, password: password,
                   timeout: 1.5, connect_timeout: 0.5, reconnect_attempts: 0)
single.multi { |transaction| transaction.set("a", 1); transaction.incr("b") }

def store(redis, key, value)
  redis.set(key, value)
  :stored
rescue Redis::CommandError => error
  %w[QUORUM BUSY LOADING].include?(error.message.split.first) ? :not_stored : :unknown
rescue Redis::BaseConnectionError
  :unknown
end

raise unless store(redis, "order", "paid") == :stored
