//! Commands about the connection, the node and the cluster.
//!
//! Invariant: nothing here changes a key. What needs data of all workers becomes a query, which is answered later.

mod acl;
mod audit;
pub(crate) mod capture;
mod cells;
mod changes;
mod channels;
mod clients;
mod cluster;
pub(crate) mod cluster_request;
pub(crate) mod cluster_request_task;
mod command_docs;
mod config;
mod documentation;
pub mod in_script;
pub(crate) mod latency;
pub mod member;
mod module;
mod monitor;
mod node;
mod redis_settings;
mod ring;
mod saving;
mod slots;
mod slow_commands;
mod snapshot_wait;
pub(crate) mod subcommands;
mod tracking;
pub(crate) mod unknown;

use crate::local::context::Context;
use annulus_command::CommandError;
use annulus_command::spec::NodeCommand;
use annulus_execute::client_line::record_subcommand;
use annulus_protocol::codec::resp::request::Arguments;

pub(crate) use audit::changes_cluster;
pub use clients::{HelloOptions, checked_name, concerns_all_clients, ends_pause};
pub use redis_settings::is_tuning;
pub(crate) use slow_commands::resets_slow_log;

/// Runs a command.
pub(crate) fn run(
    context: &mut Context<'_>,
    arguments: &Arguments<'_>,
    command: NodeCommand,
) -> Result<(), CommandError> {
    record_subcommand(context.session, context.id, arguments);
    match command {
        NodeCommand::Acl => acl::acl(context, arguments),
        NodeCommand::Auth => clients::auth(context, arguments),
        NodeCommand::BgRewrite => saving::bgrewriteaof(context),
        NodeCommand::BgSave => saving::bgsave(context, arguments),
        NodeCommand::Capture => capture::commands::capture(context, arguments),
        NodeCommand::Client => clients::client(context, arguments),
        NodeCommand::Cluster => audit::cluster(context, arguments, cluster::cluster),
        NodeCommand::Command => command_docs::command(context, arguments),
        NodeCommand::CommandLog => slow_commands::commandlog(context, arguments),
        NodeCommand::Config => audit::config(context, arguments, config::config),
        NodeCommand::Consistency => clients::consistency(context, arguments),
        NodeCommand::Echo => clients::echo(context, arguments),
        NodeCommand::Hello => clients::hello(context, arguments),
        NodeCommand::Info => node::info(context, arguments),
        NodeCommand::LastSave => saving::lastsave(context),
        NodeCommand::Latency => latency::latency(context, arguments),
        NodeCommand::Lolwut => node::lolwut(context),
        NodeCommand::Messages => channels::run(context, arguments),
        NodeCommand::Module => module::module(context, arguments),
        NodeCommand::Monitor => monitor::monitor(context, arguments),
        NodeCommand::Ping => clients::ping(context, arguments),
        NodeCommand::Quit => clients::quit(context, arguments),
        NodeCommand::Readonly => clients::choose_only_reads(context, arguments),
        NodeCommand::Replconf => capture::commands::replconf(context, arguments),
        NodeCommand::Reset => clients::reset(context, arguments),
        NodeCommand::Role => node::role(context, arguments),
        NodeCommand::Save => saving::save(context),
        NodeCommand::Select => clients::select(context, arguments),
        NodeCommand::Shutdown => saving::shutdown(context, arguments),
        NodeCommand::Slowlog => slow_commands::slowlog(context, arguments),
        NodeCommand::Sync => capture::commands::sync(context),
        NodeCommand::Time => node::time(context, arguments),
        NodeCommand::Wait => node::wait(context, arguments),
        NodeCommand::WaitAof => saving::waitaof(context, arguments),
    }
}
