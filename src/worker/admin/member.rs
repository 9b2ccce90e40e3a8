//! Answers what another member of a mirror asks for its client.
//!
//! Invariant: it waits for nothing, because it runs on the control thread. `cluster_request_task` asks.

use crate::admin::config::{check_own, set_own, settings};
use annulus_command::CommandError;
use annulus_core::types::Timestamp;
use annulus_protocol::message::member::{MemberAnswer, MemberQuestion};
use annulus_protocol::message::topology::TopologyChange;
use annulus_shared::Shared;

pub fn answer_member(shared: &Shared, now: Timestamp, question: &MemberQuestion) -> MemberAnswer {
    let outcome = |outcome: Result<(), CommandError>| match outcome {
        Ok(()) => MemberAnswer::Yes,
        Err(error) => MemberAnswer::Refused(String::from_utf8_lossy(&error.text("config")).into()),
    };
    match question {
        MemberQuestion::Settings => MemberAnswer::Settings(
            settings(shared, &|_| true).into_iter().map(|(name, value)| (name.into(), value)).collect(),
        ),
        MemberQuestion::Check(given) => outcome(check_own(shared, given)),
        MemberQuestion::Change(given) => outcome(set_own(shared, given)),
        MemberQuestion::Has(settings) => {
            let change = TopologyChange::Share(settings.clone());
            let has = shared.cluster.as_ref().is_some_and(|cluster| cluster.snapshot().topology.has(&change));
            if has { MemberAnswer::Yes } else { MemberAnswer::NotYet }
        }
        MemberQuestion::Refusals(count) => MemberAnswer::Refusals(shared.users.logged_refusals(now, *count)),
        MemberQuestion::ForgetRefusals => {
            shared.users.forget_refusals();
            MemberAnswer::Yes
        }
        MemberQuestion::ForgetStalls(events) => {
            shared.stalls.forget(events);
            MemberAnswer::Yes
        }
        MemberQuestion::ForgetSlowLog => {
            shared.run.forget_slow_entries();
            MemberAnswer::Yes
        }
    }
}
