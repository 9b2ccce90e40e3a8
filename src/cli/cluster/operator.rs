//! The connection of the `cluster` commands to a node, with the TLS options and the user of the command line.
//!
//! Invariant: a change is sent once, and only to a node that has just described its cluster. It counts as made only if
//! the reply is `OK`; after any other reply than a refusal, its outcome is unknown.

use std::slice;

use serde::de::DeserializeOwned;

use super::direct;
use crate::output::CliError;
use crate::target::Target;
use annulus_client::{Client, ClientOptions, CommandClient, CommandReply, Error, NamedAddress, Operations};
use annulus_protocol::message::description::survey::Survey;
use annulus_protocol::message::description::{Cluster, ClusterNode};

const STANDALONE: &str = "this node is standalone: it was started without --id and belongs to no cluster";

/// Why no node could be asked.
pub(super) struct Unasked {
    pub(super) error: CliError,
    /// Whether a later attempt may succeed.
    pub(super) may_pass: bool,
}

impl From<Unasked> for CliError {
    fn from(unasked: Unasked) -> Self {
        unasked.error
    }
}

/// The reply to CLUSTER STATUS.
#[derive(serde::Deserialize)]
struct StatusReply {
    #[serde(flatten)]
    survey: Survey,
    unfinished_import: Option<bool>,
}

/// The connections to the node that is asked.
struct Node {
    address: NamedAddress,
    native: Client,
    /// Opened when it is needed.
    commands: Option<CommandClient>,
}

/// Asks the first node of `--target` that answers, and keeps to it while it does.
pub(super) struct Operator {
    target: Target,
    options: ClientOptions,
    /// All nodes, for the time when those of `--target` have stopped or left.
    others: Vec<ClusterNode>,
    node: Option<Node>,
    /// Whether the last survey has told of an unfinished import; `None` if only reading its position can tell.
    pub(super) imports: Option<bool>,
}

impl Operator {
    pub(super) fn new(target: &Target) -> Result<Self, CliError> {
        Ok(Self {
            target: target.clone(),
            options: target.options()?,
            others: Vec::new(),
            node: None,
            imports: Some(false),
        })
    }

    /// The cluster in the view of the node.
    pub(super) fn describe(&mut self) -> Result<Cluster, Unasked> {
        let described = match self.node.as_mut().map(|node| node.native.cluster()) {
            Some(Ok(described)) => described,
            Some(Err(_)) | None => self.connect()?,
        };
        let standalone = || Unasked { error: CliError::NotDone(STANDALONE.into()), may_pass: false };
        let cluster = described.ok_or_else(standalone)?;
        self.others.clone_from(&cluster.nodes);
        Ok(cluster)
    }

    fn connect(&mut self) -> Result<Option<Cluster>, Unasked> {
        self.node = None;
        // Names are looked up each time, because a node that restarts may get another address.
        let given = self.target.addresses();
        let mut first_error = None;
        let others =
            self.others.iter().flat_map(|other| NamedAddress::of_node(other, self.options.uses_tls()));
        let others =
            others.filter(|other| !given.iter().flatten().any(|given| given.address == other.address));
        for (address, is_given) in
            given.iter().flatten().map(|it| (it.clone(), true)).chain(others.map(|it| (it, false)))
        {
            let native = Client::connect_to_named(slice::from_ref(&address), self.options.clone());
            match native.and_then(|mut native| Ok((native.cluster()?, native))) {
                Ok((described, native)) => {
                    self.node = Some(Node { address, native, commands: None });
                    return Ok(described);
                }
                // A refusal says more than a node that is down.
                Err(error) if is_given && first_error.as_ref().is_none_or(may_pass) => {
                    first_error = Some(error);
                }
                Err(_) => {}
            }
        }
        let given =
            given.map_err(|error| Unasked { may_pass: !matches!(error, CliError::Usage(_)), error })?;
        let error = first_error.unwrap_or(Error::NotConnected);
        Err(Unasked { error: self.target.explain(&given, &error), may_pass: may_pass(&error) })
    }

    /// The cluster, with what each of its nodes says about itself now.
    pub(super) fn survey(&mut self) -> Result<Survey, Unasked> {
        let cluster = self.describe()?;
        match self.read::<StatusReply>(&["CLUSTER", "STATUS"]) {
            Ok(StatusReply { mut survey, unfinished_import }) => {
                self.imports = unfinished_import;
                survey.cluster.hash_seed = cluster.hash_seed;
                return Ok(survey);
            }
            // This user may still be allowed to ask each node for its description.
            Err(CliError::NotDone(message)) if message.contains("NOPERM") => {}
            Err(error) => return Err(Unasked { error, may_pass: true }),
        }
        let asked = self.node.as_ref().map(|node| &node.address);
        Ok(direct::survey(cluster, asked, &self.options))
    }

    /// Runs a command that changes nothing, and whose reply is JSON.
    pub(super) fn read<T: DeserializeOwned>(&mut self, words: &[&str]) -> Result<T, CliError> {
        let unexpected = || CliError::NotDone(format!("the reply to {} cannot be read", words.join(" ")));
        match self.call(words) {
            Ok(CommandReply::Bulk(json)) => serde_json::from_slice(&json).map_err(|_| unexpected()),
            Ok(_) => Err(unexpected()),
            Err(error @ CliError::Usage(_)) => Err(error),
            Err(CliError::NotDone(text) | CliError::Unknown(text) | CliError::Part(text)) => {
                Err(CliError::NotDone(text))
            }
        }
    }

    /// Runs a command that changes the cluster.
    pub(super) fn change(&mut self, words: &[&str]) -> Result<(), CliError> {
        match self.call(words)? {
            CommandReply::Status(status) if status == "OK" => Ok(()),
            _ => Err(CliError::Unknown(format!("the node has not answered {} with OK", words.join(" ")))),
        }
    }

    fn call(&mut self, words: &[&str]) -> Result<CommandReply, CliError> {
        if self.node.is_none() {
            self.describe()?;
        }
        let node = self.node.as_mut().ok_or(Error::NotConnected)?;
        let mut commands = match node.commands.take() {
            Some(commands) => commands,
            None => CommandClient::connect_with(slice::from_ref(&node.address), &self.options)
                .map_err(|error| self.target.explain(slice::from_ref(&node.address), &error))?,
        };
        let reply = commands.call(&words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>());
        let reply = reply.map_err(|error| {
            let cause = if matches!(error, Error::TimedOut) { "in time" } else { "as expected" };
            CliError::Unknown(format!("{} has not answered {} {cause}", node.address, words.join(" ")))
        })?;
        node.commands = Some(commands);
        match reply {
            CommandReply::Error(text) if text.starts_with("TIMEOUT") => {
                Err(CliError::Unknown(format!("the node answered: {text}")))
            }
            CommandReply::Error(text) => Err(CliError::NotDone(format!("the node refused: {text}"))),
            reply => Ok(reply),
        }
    }
}

/// Whether a failure to connect may pass: a node may start, but a wrong password stays wrong.
fn may_pass(error: &Error) -> bool {
    match error {
        Error::Refused { reason, .. } => reason.is_the_nodes_state(),
        Error::VersionUnsupported { .. } => false,
        _ => true,
    }
}
