# Sidekiq for jobs.py, which says what the arguments mean.
ROLE, PORT, PATH = ARGV
ENV["REDIS_URL"] = "redis://127.0.0.1:#{PORT}/3" unless PORT.empty?
require "sidekiq"

class Note
  include Sidekiq::Worker
  def perform(number) = File.write(PATH, number, mode: "a")
end

if ROLE == "work"
  require "sidekiq/cli"
  Sidekiq::Launcher.new(Sidekiq.options.merge(queues: ["default"])).run
  sleep
end
$stdout.sync = true
$stdin.each_line do |number|
  Note.perform_async(number)
  puts "pushed"
rescue StandardError => e
  puts e.message.lines.first
end
