//! The options that say when a key or a field takes a new expiry time.

use crate::error::{CommandError, WrongWord, capitals};
use crate::update::ExpiryRule;

/// Parses NX, XX, GT and LT.
pub(crate) fn expiry_rule<'w>(options: impl Iterator<Item = &'w [u8]>) -> Result<ExpiryRule, CommandError> {
    let mut rule = ExpiryRule::default();
    for option in options {
        match capitals(option).as_slice() {
            b"NX" => rule.only_first = true,
            b"XX" => rule.only_again = true,
            b"GT" => rule.only_later = true,
            b"LT" => rule.only_earlier = true,
            _ => return Err(CommandError::word(WrongWord::ExpiryOption, option)),
        }
    }
    if rule.only_first && (rule.only_again || rule.only_later || rule.only_earlier) {
        return Err(CommandError::ExpiryOptions);
    }
    if rule.only_later && rule.only_earlier {
        return Err(CommandError::ExpiryBounds);
    }
    Ok(rule)
}
