# The application of Sidekiq for tests/programs/failover, which describes it.
exec("sidekiq", "--concurrency", "2", "-r", File.expand_path(__FILE__)) if ARGV == ["receive"]
require "sidekiq"
load "./settings"

class Record
  include Sidekiq::Worker
  def perform(sent) = File.write("worker", "#{sent}\n", mode: "a")
end

until Sidekiq.server?
  begin
    Record.perform_async(sent = Time.now.to_f)
    File.write("sender", "#{sent}\n", mode: "a")
  rescue Redis::BaseError => e
    warn e.message
  end
  sleep 0.2
end
