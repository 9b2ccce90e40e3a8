//! Asks Sentinels for the primary, as their specification for clients says.
//!
//! Invariant: an announcement of a Sentinel only leads to a question, because a client may miss announcements.

use std::io::{self, ErrorKind};
use std::time::Duration;

use super::{Discovery, Failure, NoPrimary, PATIENCE};
use crate::resp::{Connection, Reply};
use crate::targets::{Login, Target};

/// How long to wait for an announcement, before the Sentinels are asked anyway.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// The name by which Sentinels know the primary, and how to log in.
pub(crate) struct Sentinels {
    name: String,
    /// That of the servers.
    login: Login,
    /// Those to try at a Sentinel, in their order.
    logins: Vec<Login>,
}

impl Sentinels {
    /// A Sentinel often has no password although its servers have one. If it wants one, it gets its `own_password`, or
    /// without that the servers'.
    pub(crate) fn new(name: &str, login: &Login, own_password: Option<Vec<u8>>) -> Self {
        let of_default_user = |password| Login { user: None, password, tls: login.tls.clone() };
        let mut logins = vec![of_default_user(None)];
        if own_password.is_some() {
            logins.push(of_default_user(own_password));
        } else if login.password.is_some() {
            logins.push(login.clone());
            logins.extend(login.user.is_some().then(|| of_default_user(login.password.clone())));
        }
        Self { name: name.to_owned(), login: login.clone(), logins }
    }

    /// A connection to a Sentinel, and the primary that it names.
    fn open(&self, sentinel: &Target, patience: Duration) -> Result<(Connection, Target), NoPrimary> {
        let mut refusal = String::new();
        for login in &self.logins {
            let asked = Connection::with_patience(sentinel.address, &login.to(sentinel), patience)
                .and_then(|mut it| Ok((it.call(&[self.question()])?.remove(0), it)));
            refusal = match asked {
                Ok((Reply::Error(error), _)) => error,
                Ok((reply, connection)) => return Ok((connection, named(&reply, sentinel)?)),
                Err(error) => match error.kind() {
                    ErrorKind::Other => error.to_string(),
                    ErrorKind::WouldBlock | ErrorKind::TimedOut => {
                        return Err(NoPrimary(Failure::Silent, "it did not answer in time".to_owned()));
                    }
                    _ => return Err(NoPrimary(Failure::Unreachable, error.to_string())),
                },
            };
        }
        if refusal.starts_with("NOAUTH") || refusal.starts_with("WRONGPASS") {
            refusal += "; name the file with its password with --sentinel-password-file";
        }
        Err(NoPrimary(Failure::Refused, refusal))
    }

    fn question(&self) -> Vec<&str> {
        vec!["SENTINEL", "GET-MASTER-ADDR-BY-NAME", &self.name]
    }

    /// Waits until a Sentinel announces a change of any of its primaries.
    fn listen(&self, sentinel: &Target, primary: &Target) -> io::Result<()> {
        let Ok((mut connection, _)) = self.open(sentinel, PATIENCE) else { return Ok(()) };
        connection.stream().set_read_timeout(Some(SILENCE_MAX))?;
        // The question finds a change that was announced before the subscription.
        let replies = connection.call(&[self.question(), vec!["SUBSCRIBE", "+switch-master"]])?;
        if named(&replies[0], sentinel).is_ok_and(|named| named.address == primary.address) {
            connection.receive()?;
        }
        Ok(())
    }
}

/// The server in a reply of a `sentinel` to the question for the primary.
fn named(reply: &Reply, sentinel: &Target) -> Result<Target, NoPrimary> {
    match reply {
        Reply::Nil => Err(NoPrimary(Failure::Unknown, "it does not know that name".to_owned())),
        Reply::Array(pair)
            if let [host, port] = &pair[..]
                && let Ok(port) = port.text().parse() =>
        {
            let unresolved =
                |error| NoPrimary(Failure::Outdated, format!("it names {}: {error}", host.text()));
            sentinel.beside(host.text(), port).map_err(unresolved)
        }
        _ => Err(NoPrimary(Failure::Refused, "its reply is not that of a Sentinel".to_owned())),
    }
}

/// The value of a field in a list of names and values.
fn field<'a>(reply: &'a Reply, name: &str) -> Option<&'a str> {
    let Reply::Array(items) = reply else { return None };
    items.as_chunks::<2>().0.iter().find_map(|[its, value]| (its.text() == name).then(|| value.text()))
}

/// The role of a server, if the user can learn it. `ROLE` belongs to `@admin`, whereas everybody may send `HELLO`.
fn role(server: &mut Connection) -> io::Result<Option<String>> {
    if let Reply::Array(items) = server.call(&[vec!["ROLE"]])?.remove(0) {
        return Ok(items.first().map(|role| role.text().to_owned()));
    }
    Ok(field(&server.call(&[vec!["HELLO", "2"]])?[0], "role").map(String::from))
}

impl Discovery for Sentinels {
    fn ask(
        &self,
        node: &Target,
        lists: bool,
        patience: Duration,
    ) -> Result<(Target, Vec<Target>), NoPrimary> {
        let (mut connection, primary) = self.open(node, patience)?;
        let listed = lists.then(|| connection.call(&[vec!["SENTINEL", "SENTINELS", &self.name]]));
        let other = |it: &Reply| node.beside(field(it, "ip")?, field(it, "port")?.parse().ok()?).ok();
        let others = match listed.and_then(Result::ok).as_deref() {
            Some([Reply::Array(others)]) => others.iter().filter_map(other).collect(),
            _ => Vec::new(),
        };
        Ok((primary, others))
    }

    fn confirm(&self, primary: &Target, patience: Duration) -> Result<(), String> {
        let opened = Connection::with_patience(primary.address, &self.login.to(primary), patience);
        match opened.and_then(|mut server| role(&mut server)) {
            Ok(Some(role)) if role != "master" && role != "primary" => Err(format!("its role is {role:?}")),
            // The connections of the load report a refused login, with advice.
            Err(error) if error.kind() != ErrorKind::Other => Err(format!("it does not answer: {error}")),
            _ => Ok(()),
        }
    }

    fn wait_for_change(&self, node: &Target, primary: &Target) {
        // Silence and a broken connection are reasons to ask too.
        let _ = self.listen(node, primary);
    }

    fn verdict(&self, best: Failure) -> String {
        match best {
            Failure::Unreachable | Failure::Silent => "no Sentinel is reachable".to_owned(),
            Failure::Refused => "no Sentinel has accepted the question for the primary".to_owned(),
            Failure::Unknown => format!("no Sentinel knows the name {:?}", self.name),
            Failure::Outdated => format!("no Sentinel names a primary of {:?} that serves", self.name),
        }
    }
}
