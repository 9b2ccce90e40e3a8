//! Serving allocates nothing for a read, and for a write nothing but a table that grows, unless a request is deferred.
//!
//! One test runs all parts one after the other, so that nothing else allocates in this process meanwhile: what is
//! counted beside the calling thread's is the workers'.

mod coordinator;
mod costs;
mod counting_allocator;
mod sockets;

use counting_allocator::Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

#[test]
fn serving_allocates_no_more_than_promised() {
    counting_allocator::exempt_this_thread();
    coordinator::serving_requests_allocates_nothing();
    coordinator::declared_counts_allocate_nothing();
    coordinator::a_declared_length_is_not_allocated_by_the_client();
    coordinator::a_coordinator_allocates_nothing();
    for workers in [1, 2] {
        for dialect in [sockets::Dialect::Resp, sockets::Dialect::Native] {
            sockets::workers_allocate_only_tables(workers, dialect);
        }
    }
    // This comes last, because the harness allocates a message once a test has run for a minute.
    costs::a_command_costs_what_it_reads_and_changes();
}
