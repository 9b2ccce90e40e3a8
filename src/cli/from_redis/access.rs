//! Decides who may log in to the node, before and after its users are created.
//!
//! Invariant: a node starts with a default user that may do everything. Unless the server's default user could too,
//! the node gets a new password, which no client knows, and does not start without the file for that password.

use super::addresses::{self, PlainPort};
use super::conversion::Conversion;
use super::lines::Source;
use super::users::{Account, Accounts};

const PASSWORD_FILE: &str = "/etc/annulus/password";

const LOCKED: &str = "No client can log in, because more of them reach the node than could use Redis. If you accept \
    that, enable each user that was on with ACL SETUSER NAME on.";

const NO_MANAGER: &str = "some user must be able to change users, so default is on, with +acl|setuser and the new \
    password; move that right to another user before clients get this user";

/// What decides about the password of the node.
#[derive(Clone, Copy)]
struct Logins {
    /// Whether any client can be the server's default user.
    is_used: bool,
    /// Whether all clients are kept out, because the node lacks a guard that the server has.
    is_locked: bool,
    /// Whether a user can change users with the rights that it has on the server.
    has_manager: bool,
}

/// Sets the addresses, the password and the users, and says what the operator must do.
pub(super) fn convert(source: &Source, out: &mut Conversion) -> Result<(), String> {
    let Accounts { default, others, hides_login } = Accounts::of(source, out)?;
    let is_defined = default.line.is_some_and(|line| line.name == "user");
    let ignored = source.given("aclfile")?.and(source.given("requirepass")?).filter(|_| !is_defined);
    if let Some(line) = ignored {
        out.lose(
            line,
            "with an aclfile that lacks the user default, Redis asks for no password, but the node does",
        );
    }
    let has_nopass = default.user.has_nopass();
    let passwords = default.user.passwords().len();
    let port = addresses::convert(source, has_nopass || ignored.is_some(), out)?;
    let is_locked = hides_login || port == PlainPort::Strangers;
    let is_used = default.user.is_enabled() && (has_nopass || passwords > 0);
    let has_tls = out.options.contains_key("tls-listen");
    if let Some(line) = source.last("tls-port").filter(|_| has_tls && is_used && has_nopass) {
        out.lose(line, "with TLS, a client must log in: give the user default a password");
    }
    if let Some(line) = default.line.filter(|_| is_used && passwords > 1) {
        out.lose(line, "the file of a node holds only one of the passwords of the user default");
    }

    // A node refuses a change after which nobody could change users.
    let has_manager =
        default.user.manages_users() || !is_locked && others.iter().any(|it| it.user.manages_users());
    out.users.extend(others.iter().map(|it| it.words(if is_locked { "off" } else { "" })));
    // The default user comes last, because it sends the commands.
    match default.line {
        Some(_) if has_manager => {
            out.users.push(default.words(if is_used || !default.user.is_enabled() { "" } else { "off" }));
        }
        Some(line) => {
            out.lose(line, NO_MANAGER);
            out.users.push(default.words("on +acl|setuser"));
        }
        None => {}
    }
    protect(&default, port, Logins { is_used, is_locked, has_manager }, out);
    Ok(())
}

/// Sets the password of the node, and lists the steps.
fn protect(default: &Account<'_>, port: PlainPort, logins: Logins, out: &mut Conversion) {
    let Logins { is_used, is_locked, has_manager } = logins;
    let has_nopass = default.user.has_nopass();
    let needs_new_password = is_locked || !is_used || !default.user.is_unrestricted();
    if needs_new_password || !has_nopass {
        out.set("password-file", PASSWORD_FILE);
        let which = if needs_new_password {
            "a NEW password, which no client knows,"
        } else {
            "the password of the user default"
        };
        out.steps
            .push(format!("Write {which} into {PASSWORD_FILE}, and start the node with that password-file."));
    } else if port == PlainPort::Remote {
        out.set("insecure", "true");
    }
    if !out.users.is_empty() {
        out.steps
            .push("Create the users: pass the output of --users to redis-cli, as the user default.".into());
    }
    if is_locked {
        out.steps.push(LOCKED.into());
    }
    if needs_new_password && is_used && has_manager {
        let how = match (has_nopass, port) {
            (false, _) => "replace the new password in the file by its own",
            (true, PlainPort::Remote) => "replace password-file by insecure = true, and restart the node",
            (true, _) => "remove password-file, and restart the node",
        };
        out.steps.push(format!("Only then let in the clients of the user default: {how}."));
        if let Some(line) = default.line.filter(|_| has_nopass) {
            out.lose(
                line,
                "the user default needs a password, because it has all rights until the users are created",
            );
        }
    }
}
