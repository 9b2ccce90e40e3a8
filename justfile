# Shorthands for the commands in README.md and CONTRIBUTING.md; `just` lists them.

[private]
default:
    @just --list

# Run a cluster of three nodes until Ctrl-C
run:
    cargo run -- local

# Run the tests
test *ARGUMENTS:
    cargo test {{ARGUMENTS}}

# Run the unit tests without optimization, which is quickest after an edit
unit *ARGUMENTS:
    cargo test --profile dev --lib {{ARGUMENTS}}

# Run everything that a change must pass
check:
    .ci/run

# Measure real nodes under load; a filter or options of criterion may follow
bench *ARGUMENTS:
    cargo bench --bench load -- {{ARGUMENTS}}

# Check the rules of the code base
tidy:
    cargo test --test tidy

# Test Redis clients against a fresh node, or with --port against another server
clients *ARGUMENTS:
    tests/clients/run {{ARGUMENTS}}

# Simulate fresh seeds, and print the result
seeds COUNT="10000":
    .ci/deep seeds {{COUNT}}

# Inject faults into real processes, and print the result
faults RUNS="10":
    .ci/deep faults {{RUNS}}

# Fuzz one decoder for ten minutes
fuzz TARGET:
    tools/corpora unpack {{TARGET}}
    cargo +nightly fuzz run {{TARGET}} -- -max_total_time=600 -max_len=2048
