require_relative "../kit/kit"
require "active_support"
require "active_support/core_ext"
require "active_support/cache"
cache = ActiveSupport::Cache.lookup_store(:redis_cache_store, url: URL)
step("fetch") do
  eq [cache.fetch("a", expires_in: 60) { 1 }, cache.fetch("a") { 2 }, cache.exist?("a")], [1, 1, true]
  cache.delete("a")
  eq cache.read("a"), nil
end
step("many") do
  cache.write_multi({ "x" => 1, "y" => 2 })
  eq cache.fetch_multi("x", "y", "z", expires_in: 60) { 3 }, { "x" => 1, "y" => 2, "z" => 3 }
  cache.delete_matched("[xy]")
  eq cache.read_multi("x", "y", "z"), { "z" => 3 }
end
step("increment") { eq Array.new(3) { cache.increment("n", 1, expires_in: 60) }, [1, 2, 3] }
done
