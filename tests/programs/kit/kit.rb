# What the Ruby scenarios share.
require "timeout"
URL = "redis://127.0.0.1:#{ENV.fetch('PORT')}"
$stdout.sync = true
$failed = false
class Wrong < StandardError; end

def eq(got, expected)
  raise Wrong, "got #{got.inspect}, expected #{expected.inspect}" unless got == expected
end

def step(name, &block)
  Timeout.timeout(25, &block)
  puts "step ok #{name}"
rescue StandardError => e
  $failed = true
  verdict = { Wrong => "WRONG", Timeout::Error => "hangs" }.fetch(e.class, "error")
  puts "step #{verdict} #{name}: #{e.message.split.join(' ')}"
end

def done = exit!($failed ? 1 : 0)
