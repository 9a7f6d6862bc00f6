# redis-rb: see ../outage.py.
require "redis"

sentinels = ENV["NODES"].split(",").map do |node|
  host, port = node.split(":")
  { host: host, port: Integer(port) }
end
client = Redis.new(url: "redis://#{ENV['MASTER']}", sentinels: sentinels, role: :master,
                   timeout: 1.5, connect_timeout: 0.5, reconnect_attempts: 0)
$stdout.sync = true
loop do
  key = "load:#{rand(10_000)}"
  failure = begin
    client.set(key, "v")
    client.get(key)
    nil
  rescue Redis::BaseError => error
    error.message
  end
  puts "#{(Time.now.to_f * 1000).to_i} #{failure}"
  sleep Integer(ENV["PAUSE_MS"]) / 1000.0
end
