# The producer and the worker of Sidekiq for tests/programs/jobs, which describes both.
ENV["REDIS_URL"] = "redis://127.0.0.1:#{ENV.fetch('PORT')}"
exec("sidekiq", "--concurrency", "10", "-r", File.expand_path(__FILE__)) if ARGV == ["work"]
require "sidekiq"

# With any server, Sidekiq logs each job, and redis-rb each call that it deprecates.
Sidekiq.logger.level = Logger::WARN
Redis.silence_deprecations = true

class Note
  include Sidekiq::Worker
  def perform(number) = File.write("done", "#{number}\n", mode: "a")
end

unless Sidekiq.server?
  number = 0
  $stdin.each_line do |line|
    line.to_i.times do
      Note.perform_async(number += 1)
      File.write("acknowledged", "#{number}\n", mode: "a")
    rescue Redis::BaseError => e
      warn e.message
      sleep 0.05
      retry
    end
  end
end
