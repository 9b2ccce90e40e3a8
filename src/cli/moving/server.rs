//! A server that speaks the Redis protocol: Redis, Valkey or Annulus, alone or as the shards of a Redis Cluster.
//!
//! Invariant: messages name a server by its address alone, because its URL may contain a password.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use crate::info::Info;
use crate::options::files;
use crate::output::CliError;
use crate::target::{GivenAddress, Target, TargetAddress, TlsTarget, widest_limits};
use annulus_backup::{Members, at_once};
use annulus_client::{
    ClientOptions, ClusterClient, CommandClient, CommandReply, Error, NamedAddress, Operations,
};
use annulus_core::space::DATABASES;
use annulus_core::types::Level;
use annulus_protocol::codec::resp::slot::slot_of;
use annulus_protocol::message::Refusal;
use annulus_protocol::tls::remedy_for_name;

/// How to reach a server.
#[derive(Clone)]
pub(super) struct Server {
    pub(super) name: String,
    addresses: Vec<NamedAddress>,
    options: ClientOptions,
    /// The option that gives the name of its certificate.
    name_option: &'static str,
    /// The slots that it has, if it is a shard.
    pub(super) slots: Vec<RangeInclusive<u16>>,
    /// Its id, if it is a node of a cluster.
    pub(super) node_id: String,
}

impl Server {
    /// The server at an address, which must be a `rediss://` URL if and only if `tls` has an authority.
    pub(super) fn at(
        address: &GivenAddress,
        password_file: Option<&Path>,
        tls: &TlsTarget,
        name_option: &'static str,
        timeout: Duration,
    ) -> Result<Self, CliError> {
        let usage = |why: &dyn Display| CliError::Usage(why.to_string());
        let address = address.parse().map_err(|why| usage(&format_args!("invalid address: {why}")))?;
        let tls = tls.options().map_err(|error| usage(&error))?;
        if tls.is_some() && !address.needs_tls {
            return Err(usage(&format_args!(
                "{} would be reached without TLS: name it by a rediss:// URL, or leave out the authority",
                address.name
            )));
        }
        if address.needs_tls && tls.is_none() {
            return Err(usage(
                &"rediss:// needs the file of the authority that has signed the server: see --help",
            ));
        }
        let read = password_file.map(files::password).transpose().map_err(|error| usage(&error))?;
        let options = ClientOptions {
            connect_timeout: timeout,
            read_timeout: Some(timeout),
            write_timeout: Some(timeout),
            limits: widest_limits(),
            user: address.user.clone().unwrap_or_default(),
            password: read.map(|password| password.bytes().to_vec()).or_else(|| address.password.clone()),
            tls,
            ..ClientOptions::default()
        };
        let addresses = address.resolve().map_err(CliError::NotDone)?;
        Ok(Self {
            name: address.name,
            addresses,
            options,
            name_option,
            slots: Vec::new(),
            node_id: String::new(),
        })
    }

    /// The nodes of `--target`.
    pub(super) fn of_target(target: &Target) -> Result<Self, CliError> {
        let addresses = target.addresses()?;
        let options = target.options()?;
        let name_option = "--tls-name";
        Ok(Self {
            name: "the target".into(),
            addresses,
            options,
            name_option,
            slots: Vec::new(),
            node_id: String::new(),
        })
    }

    /// Whether a key belongs to it.
    pub(super) fn owns(&self, key: &[u8]) -> bool {
        self.slots.is_empty() || self.slots.iter().any(|range| range.contains(&slot_of(key)))
    }

    /// Has the next connection begin with another address.
    pub(super) fn try_another_address(&mut self) {
        self.addresses.rotate_left(1);
    }

    pub(super) fn connect(&self) -> Result<Session, CliError> {
        let failed = |error: Error| {
            let remedy = match &error {
                Error::Connect { source, .. } => remedy_for_name(source, self.name_option),
                _ => None,
            };
            let remedy = remedy.map(|remedy| format!("; {remedy}")).unwrap_or_default();
            CliError::NotDone(format!("cannot connect to {}: {error}{remedy}", self.name))
        };
        let client = CommandClient::connect_with(&self.addresses, &self.options).map_err(failed)?;
        Ok(Session { name: self.name.clone(), client })
    }

    /// A client of the native protocol, if it is Annulus.
    pub(super) fn annulus(&self) -> Result<Option<ClusterClient>, CliError> {
        let connect = |_| ClusterClient::connect_to(self.addresses.clone(), self.options.clone());
        let client = self.connect()?.info("server")?.get("annulus_version").map(connect).transpose()?;
        Ok(client.map(|client| client.with_level(Level::Quorum)))
    }

    /// The processes that run its writes, each with a name and a connection: the primary, or all live nodes of a ring.
    pub(super) fn processes(&self) -> Result<Vec<(String, CommandClient)>, CliError> {
        let mut session = self.connect()?;
        // INFO is asked first, so that only the user of a ring needs CLUSTER.
        let info = session.info("default")?;
        let undescribed = |error| {
            session.failure(&format_args!("{error}; to find the nodes of a ring, the user needs +cluster"))
        };
        if info.get("cluster_id").is_some()
            && info.get("layout") != Some("mirror")
            && let Some(mut client) = self.annulus()?
            && let Some(ring) = client.cluster().map_err(|error| match error {
                Error::Refused { reason: Refusal::NotPermitted, .. } => undescribed(error),
                error => error.into(),
            })?
        {
            let members = Members::of(&ring, &client);
            let reached = at_once(ring.nodes.iter().filter(|node| node.is_alive()), |node| {
                let name = format!("the node {} of {}", node.name, self.name);
                let why = "cannot be reached at its --advertise; a relay needs +capture";
                let client =
                    members.connect(node).ok_or_else(|| CliError::NotDone(format!("{name} {why}")))?;
                Ok((name, client))
            });
            return reached.into_iter().collect();
        }
        // After a request about keys, the follower of a mirror proxies the connection to its primary.
        session.ask(&[b"SCAN", b"0", b"COUNT", b"1"])?;
        Ok(vec![(self.name.clone(), session.client)])
    }

    /// The servers that have its keys, in the order of their slots: itself, or the primaries of its cluster.
    pub(super) fn shards(&self) -> Result<Vec<Self>, CliError> {
        let mut shards = self.nodes()?;
        shards.retain(|node| node.node_id.is_empty() || !node.slots.is_empty());
        shards.sort_by_key(|shard| shard.slots.iter().map(|range| *range.start()).min());
        let none = || CliError::NotDone(format!("{}: no node of its cluster has slots", self.name));
        if shards.is_empty() { Err(none()) } else { Ok(shards) }
    }

    /// Another server, which this one has named, and which is reached with the same password and certificates. Servers
    /// often name each other by IP addresses and share a certificate, so the hosts of this one are accepted too.
    pub(super) fn beside(&self, host: &str, port: &str) -> Result<Self, CliError> {
        let name = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        let address = name
            .parse::<TargetAddress>()
            .map_err(|why| CliError::NotDone(format!("{}: {why}", self.name)))?;
        let addresses = address.resolve().map_err(CliError::NotDone)?;
        let hosts: Vec<String> = self.addresses.iter().flat_map(|own| own.hosts.clone()).collect();
        Ok(Self { name, addresses, ..self.clone() }.or_hosts(&hosts))
    }

    /// Accepts a certificate with one of these hosts too.
    fn or_hosts(self, hosts: &[String]) -> Self {
        Self {
            addresses: self.addresses.into_iter().map(|address| address.or_hosts(hosts)).collect(),
            ..self
        }
    }

    /// Itself, or all nodes of its cluster.
    pub(super) fn nodes(&self) -> Result<Vec<Self>, CliError> {
        let mut session = self.connect()?;
        let info = session.info("default")?;
        // Each node of Annulus answers for all keys, except in one mode.
        let is_divided = info.get("cluster_enabled") == Some("1")
            && (info.get("annulus_version").is_none() || info.get("cluster_sharded") == Some("1"));
        if !is_divided {
            return Ok(vec![self.clone()]);
        }
        let nodes = session.ask(&[b"CLUSTER", b"NODES"])?;
        let mut all = Vec::new();
        for line in String::from_utf8_lossy(nodes.bytes()).lines() {
            let words: Vec<&str> = line.split(' ').collect();
            let Some(([id, address, flags, ..], slots)) = words.split_first_chunk::<8>() else {
                continue;
            };
            let range = |text: &&str| {
                let (first, last) = text.split_once('-').unwrap_or((text, text));
                first.parse().ok().zip(last.parse().ok()).map(|(first, last)| first..=last)
            };
            let moving = || session.failure(&"slots are being moved: wait for the end of that");
            let slots = slots.iter().map(range).collect::<Option<Vec<_>>>().ok_or_else(moving)?;
            let (host, port) =
                address.split('@').next().and_then(|it| it.rsplit_once(':')).unwrap_or_default();
            // A node may not know its own address, or the one by which it is reached from here.
            let node = if flags.contains("myself") { Ok(self.clone()) } else { self.beside(host, port) };
            let announced = address.split(',').nth(1).filter(|host| !host.is_empty()).map(str::to_owned);
            let node = node.map(|node| node.or_hosts(announced.as_slice()));
            if node.is_ok() || !slots.is_empty() {
                all.push(Self { slots, node_id: (*id).into(), ..node? });
            }
        }
        Ok(all)
    }
}

/// A connection to a server.
pub(super) struct Session {
    name: String,
    pub(super) client: CommandClient,
}

impl Session {
    pub(super) fn failure(&self, why: &dyn Display) -> CliError {
        CliError::NotDone(format!("{}: {why}", self.name))
    }

    /// Sends commands together, and returns their replies, which may be errors.
    pub(super) fn call_all(&mut self, commands: &[Vec<&[u8]>]) -> Result<Vec<CommandReply>, CliError> {
        let mut replies = Vec::with_capacity(commands.len());
        self.client.call_all(commands, |reply| replies.push(reply)).map_err(|error| self.failure(&error))?;
        Ok(replies)
    }

    /// Sends a command that must succeed.
    pub(super) fn ask(&mut self, words: &[&[u8]]) -> Result<CommandReply, CliError> {
        match self.client.call(words).map_err(|error| self.failure(&error))? {
            CommandReply::Error(text) => {
                Err(self.failure(&format_args!("{}: {text}", words[0].escape_ascii())))
            }
            reply => Ok(reply),
        }
    }

    pub(super) fn info(&mut self, section: &str) -> Result<Info, CliError> {
        Ok(Info::of(&self.ask(&[b"INFO", section.as_bytes()])?))
    }

    /// The number of bytes that the server has sent to its replicas, or would have.
    pub(super) fn offset(&mut self) -> Result<u64, CliError> {
        let offset = self.info("replication")?.get("master_repl_offset").and_then(|it| it.parse().ok());
        offset.ok_or_else(|| self.failure(&"INFO replication has no master_repl_offset"))
    }

    pub(super) fn select(&mut self, database: u64) -> Result<(), CliError> {
        self.ask(&[b"SELECT", database.to_string().as_bytes()]).map(drop)
    }

    /// Refuses a server that has keys. Database 0 is selected afterwards.
    pub(super) fn check_is_empty(&mut self) -> Result<(), CliError> {
        for database in (0..DATABASES.into()).rev() {
            // Redis may have fewer databases.
            if self.select(database).is_err() && database > 0 {
                continue;
            }
            self.scan(&[b"SCAN"], &[], |server, keys| match keys[..] {
                [] => Ok(()),
                _ => {
                    Err(server
                        .failure(&format_args!("database {database} has keys: empty it, or use a file")))
                }
            })?;
        }
        Ok(())
    }

    /// Passes the pages of SCAN, or of HSCAN with its key, to `each`. The options may give another COUNT.
    pub(super) fn scan(
        &mut self,
        command: &[&[u8]],
        options: &[&[u8]],
        mut each: impl FnMut(&mut Self, Vec<&[u8]>) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        let mut cursor = b"0".to_vec();
        loop {
            let page = self.ask(&[command, &[&cursor, b"COUNT", b"500"], options].concat())?;
            each(self, page.item(1).items().iter().map(CommandReply::bytes).collect())?;
            cursor = page.item(0).bytes().into();
            if cursor == b"0" {
                return Ok(());
            }
        }
    }
}
