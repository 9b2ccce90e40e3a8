//! Turns the rules of a user of Redis into those that give the same rights on a node.
//!
//! Invariant: no command or protocol that only Annulus has gets around a ban.

use annulus_command::CommandError;
use annulus_command::users::User;

/// Commands of Annulus, each with the command of Redis whose ban it would get around.
const TWINS: [(&str, &str); 5] =
    [("getv", "get"), ("setv", "set"), ("delv", "del"), ("dumpblocks", "dump"), ("restoreparts", "restore")];

/// The user with these rules, whose selectors allow neither the `hidden` commands nor the twins of forbidden ones.
pub(crate) fn user_of(rules: &[String], hidden: &[&str]) -> Result<User, CommandError> {
    let user = User::new("").changed(rules, &mut Default::default)?;
    let rules_name_select = user.describe().contains("+select|");
    let mut rules = vec!["clearselectors".to_owned()];
    for (place, selector) in user.selectors().iter().enumerate() {
        let lacks = |name| !selector.allows(name) || hidden.contains(&name);
        let twins = TWINS.iter().filter(|(own, other)| selector.allows(own) && lacks(*other));
        // Only this rule keeps clients of the native protocol out of the other databases.
        let select = (place == 0 && !selector.allows("select") && !rules_name_select).then_some(&"select");
        let bans =
            hidden.iter().chain(twins.map(|(own, _)| own)).chain(select).map(|name| format!("-{name}"));
        if place == 0 {
            rules.extend(bans);
        } else {
            let mut text = String::from("(");
            selector.describe(&mut text);
            rules.push(bans.fold(text, |text, ban| text + " " + &ban) + ")");
        }
    }
    user.changed(&rules, &mut Default::default)
}
