# Sidekiq 6 for ../jobs.py, which describes the arguments and the output.
require "sidekiq"
require "sidekiq/cli"

PRODUCERS = 4
CONCURRENCY = 20
PORT, WARM_JOBS = ARGV.map { |word| Integer(word) }
# A producer blocks while this queue is full.
UNFINISHED = SizedQueue.new(500)
FINISHED = Queue.new

$stdout.sync = true
Thread.abort_on_exception = true
Sidekiq.logger = Sidekiq::Logger.new($stderr, level: :warn)
Sidekiq.redis = { url: "redis://127.0.0.1:#{PORT}", size: PRODUCERS + CONCURRENCY + 5 }

class Counted
  include Sidekiq::Worker
  def perform(_text) = FINISHED << UNFINISHED.pop
end

Sidekiq.options.merge!(queues: ["default"], concurrency: CONCURRENCY)
Sidekiq::Launcher.new(Sidekiq.options).run
PRODUCERS.times do
  Thread.new do
    loop do
      UNFINISHED << true
      Counted.perform_async("j" * 100)
    end
  end
end
WARM_JOBS.times { FINISHED.pop }
puts "warm"
$stdin.each_line { puts FINISHED.size }
exit!
