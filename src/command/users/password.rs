//! Stored passwords of users: salted hashes that are slow to compute, or SHA-256 digests that an operator has given.
//!
//! Invariant: no password is stored in clear. The parameters of argon2id are fixed, so a stored hash cannot demand more
//! memory or time than any other.

use argon2::{Argon2, PasswordHasher, PasswordVerifier};
use ring::digest::{SHA256, digest};
use subtle::ConstantTimeEq;

/// Random bytes that make equal passwords have different hashes.
pub type Salt = [u8; 16];

/// How a hash by argon2id begins, with its parameters: 19 MiB of memory and two passes, as OWASP recommends.
const ARGON2ID: &str = "$argon2id$v=19$m=19456,t=2,p=1$";

/// Length of a SHA-256 digest in hexadecimal digits.
const SHA256_DIGITS: usize = 64;

/// The hash of a password as text: in PHC format, or a SHA-256 digest in hexadecimal digits, as Redis has it.
#[derive(Clone, PartialEq, Eq)]
pub struct PasswordHash(Box<str>);

impl std::fmt::Debug for PasswordHash {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("PasswordHash(hidden)")
    }
}

impl PasswordHash {
    /// Hashes a password; takes tens of milliseconds and 19 MiB of memory.
    pub fn of(password: &[u8], salt: &Salt) -> Self {
        let hash = Argon2::default().hash_password_with_salt(password, salt);
        Self(hash.expect("the lengths of password and salt are within its bounds").to_string().into())
    }

    /// The digest that Redis keeps of a password.
    pub fn sha256(password: &[u8]) -> Self {
        Self(digest(&SHA256, password).as_ref().iter().map(|byte| format!("{byte:02x}")).collect())
    }

    /// Returns `None` if `text` is no hash in a supported format.
    pub fn parse(text: &str) -> Option<Self> {
        let is_digit = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
        let is_sha256 = text.len() == SHA256_DIGITS && text.bytes().all(is_digit);
        let is_argon2id = || text.starts_with(ARGON2ID) && argon2::PasswordHash::new(text).is_ok();
        (is_sha256 || is_argon2id()).then(|| Self(text.into()))
    }

    /// The hash as text.
    pub fn text(&self) -> &str {
        &self.0
    }

    /// Whether this is the hash of `password`; may take as long as [`Self::of`].
    pub fn matches(&self, password: &[u8]) -> bool {
        if self.0.starts_with(ARGON2ID) {
            return Argon2::default().verify_password(password, &*self.0).is_ok();
        }
        Self::sha256(password).0.as_bytes().ct_eq(self.0.as_bytes()).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_is_of_its_password_alone_and_is_read_from_its_text() {
        let hash = PasswordHash::of(b"secret", &[7; 16]);
        assert_ne!(hash, PasswordHash::of(b"secret", &[8; 16]));
        let digest = "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";
        for text in [hash.text(), digest] {
            let hash = PasswordHash::parse(text).expect("it is a hash");
            assert!(hash.matches(b"secret") && !hash.matches(b"Secret") && !hash.matches(b""));
            assert!(!format!("{hash:?}").contains(text));
        }
    }

    #[test]
    fn a_hash_that_would_take_more_memory_is_refused() {
        let greedy = PasswordHash::of(b"secret", &[7; 16]).text().replace("m=19456", "m=4000000");
        for text in [greedy.as_str(), "", "$argon2id$v=19$m=19456,t=2,p=1$", "2BB8", &"g".repeat(64)] {
            assert_eq!(PasswordHash::parse(text), None, "{text}");
        }
    }
}
