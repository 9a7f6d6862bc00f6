# Sidekiq for ../outage.py: pushes jobs, each of which prints the time when it runs.
require "sidekiq"
require "sidekiq/cli"

options = { url: "#{ENV['URL']}/1", network_timeout: 1, connect_timeout: 0.5 }
if ENV["MODE"] == "Sentinel"
  sentinels = ENV["NODES"].split(",").map { |node| node.split(":") }
  options.merge!(url: "redis://#{ENV['MASTER']}/2", role: :master,
                 sentinels: sentinels.map { |host, port| { host: host, port: Integer(port) } })
end
Sidekiq.redis = options
Sidekiq.logger = Sidekiq::Logger.new($stderr, level: :warn)
$stdout.sync = true

class Tick
  include Sidekiq::Worker
  def perform = $stdout.write("#{(Time.now.to_f * 1000).to_i}\n")
end

Sidekiq.options.merge!(queues: ["default"], concurrency: 2)
Sidekiq::Launcher.new(Sidekiq.options).run
loop do
  sleep 0.2
  Tick.perform_async
rescue StandardError => error
  warn error.message
end
