//! Passwords: that of the node, those of accounts, and delays for addresses that send wrong ones.
//!
//! Invariant: the time of a comparison does not depend on the password, because both are compared as blocks of a fixed
//! size. Errors for wrong passwords of one address are sent one after another, on however many connections it tries.
//! The number of remembered addresses is bounded. An account has digests of its last right passwords, so that the next
//! login needs no slow hashing. They are keyed with random bytes of this process, and useless elsewhere.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use ring::hmac;
use ring::rand::SystemRandom;
use subtle::ConstantTimeEq;

use annulus_command::config::PASSWORDS_MAX;
use annulus_command::users::{DEFAULT_USER, User};
use annulus_core::config::{PASSWORD_BYTES_MAX, Password, WRONG_PASSWORD_DELAY};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Timestamp;

/// Maximum total delay of the replies to wrong passwords from one address. Above it, passwords from that address are
/// refused unchecked, unless it is a loopback address.
const WRONG_PASSWORDS_BACKLOG: Duration = Duration::from_secs(10);

/// Maximum number of addresses whose wrong passwords are counted.
const WRONG_PASSWORD_ADDRESSES_MAX: usize = 4096;

/// The password that clients must send, if there is one. It can be replaced while the node runs.
pub struct NodePassword(Option<RwLock<Password>>);

impl NodePassword {
    pub fn new(password: Option<Password>) -> Self {
        Self(password.map(RwLock::new))
    }

    /// Whether a password is required; this never changes.
    pub const fn is_set(&self) -> bool {
        self.0.is_some()
    }

    /// Whether a guess is right; none is if no password is set.
    pub fn is_right(&self, guess: &[u8]) -> bool {
        let password = self.0.as_ref().map(|password| password.read());
        password.is_some_and(|password| is_right(&password, guess))
    }

    /// Replaces the password. Authenticated clients stay connected.
    pub fn replace(&self, password: Password) {
        if let Some(present) = &self.0 {
            *present.write() = password;
        }
    }
}

/// The key of the digests.
pub struct PasswordKey(hmac::Key);

impl PasswordKey {
    pub(crate) fn new() -> Self {
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new());
        Self(key.expect("the system has random numbers"))
    }
}

/// The account of a user.
pub struct Account {
    pub user: User,
    /// The revision of the users that created it.
    pub created_at: u64,
    /// The last revision that set its rules. It rises if the same rules are set again.
    pub(crate) changed_at: AtomicU64,
    /// The digests of the last right passwords, the latest first.
    known: Mutex<Vec<hmac::Tag>>,
}

impl std::fmt::Debug for Account {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Account({})", self.user.name())
    }
}

impl Account {
    pub(crate) const fn new(user: User, created_at: u64) -> Self {
        Self { user, created_at, changed_at: AtomicU64::new(created_at), known: Mutex::new(Vec::new()) }
    }

    /// Whether both are the same user, possibly with other rules. A user that was deleted and created again is another
    /// one; the default user always exists.
    pub(crate) fn is_same_user(&self, other: &Self) -> bool {
        let name = self.user.name();
        let others_name = other.user.name();
        name == others_name && (name == DEFAULT_USER || self.created_at == other.created_at)
    }

    /// Whether this was one of the last right passwords; answers at once.
    pub fn knows(&self, key: &PasswordKey, password: &[u8]) -> bool {
        let known = self.known.lock();
        let digest = hmac::sign(&key.0, password);
        known.iter().any(|known| known.as_ref().ct_eq(digest.as_ref()).into())
    }

    /// Whether the password is right; may take long.
    pub fn accepts(&self, key: &PasswordKey, password: &[u8]) -> bool {
        if self.knows(key, password) {
            return true;
        }
        let accepts = self.user.accepts(password);
        if accepts {
            let mut known = self.known.lock();
            known.insert(0, hmac::sign(&key.0, password));
            known.truncate(PASSWORDS_MAX);
        }
        accepts
    }
}

/// Addresses that have sent wrong passwords, and when the last error to each is due.
#[derive(Default)]
pub struct WrongPasswords(Mutex<HashMap<IpAddr, Timestamp>>);

impl WrongPasswords {
    /// Checks a password, unless too many errors for its address are pending. A wrong one is counted at once, so
    /// attempts on several connections that are read together count for each other.
    ///
    /// # Errors
    /// The password is wrong or was not checked; the time is when to reply.
    pub fn look_at(
        &self,
        address: Option<SocketAddr>,
        now: Timestamp,
        is_right: impl FnOnce() -> bool,
    ) -> Result<(), Timestamp> {
        if !self.bars(address, now) && is_right() { Ok(()) } else { Err(self.record(address, now)) }
    }

    /// Records a wrong password; returns when the error is due.
    fn record(&self, address: Option<SocketAddr>, now: Timestamp) -> Timestamp {
        let mut due = self.0.lock();
        if due.len() >= WRONG_PASSWORD_ADDRESSES_MAX {
            due.retain(|_, at| *at > now);
            if due.len() >= WRONG_PASSWORD_ADDRESSES_MAX
                && let Some(soonest) = due.iter().min_by_key(|(_, at)| **at).map(|(address, _)| *address)
            {
                due.remove(&soonest);
            }
        }
        let at = due.entry(source(address)).or_default();
        let latest = now.after(WRONG_PASSWORDS_BACKLOG);
        *at = (*at).max(now).after(WRONG_PASSWORD_DELAY).min(latest);
        *at
    }

    /// Lets every address begin anew.
    pub(crate) fn forget(&self) {
        seeded_bug!(NewPasswordsBarAddress => return);
        self.0.lock().clear();
    }

    /// Whether so many errors are pending for an address that no further password is checked.
    pub fn bars(&self, address: Option<SocketAddr>, now: Timestamp) -> bool {
        let source = source(address);
        if source.is_loopback() {
            // An operator on the machine itself is never locked out.
            return false;
        }
        let due = self.0.lock();
        due.get(&source).is_some_and(|at| at.after(WRONG_PASSWORD_DELAY) > now.after(WRONG_PASSWORDS_BACKLOG))
    }
}

/// The key for counting: an IPv4 address, or the IPv6 network from which one host can choose its addresses.
pub(crate) fn source(address: Option<SocketAddr>) -> IpAddr {
    match address.map(|address| address.ip().to_canonical()) {
        Some(IpAddr::V6(address)) if !address.is_loopback() => {
            let [a, b, c, d, ..] = address.segments();
            IpAddr::V6(Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0))
        }
        Some(address) => address,
        // A client of the Unix socket is on this machine.
        None => IpAddr::V6(Ipv6Addr::LOCALHOST),
    }
}

/// Whether `guess` is the password. One that is longer than any password is wrong.
fn is_right(password: &Password, guess: &[u8]) -> bool {
    // Kubernetes gives an application every byte of the file from which a Secret was made.
    let guess = guess.strip_suffix(password.line_break()).unwrap_or(guess);
    let same_length = (password.bytes().len() as u64).ct_eq(&(guess.len() as u64));
    bool::from(block(password.bytes()).ct_eq(&block(guess)) & same_length)
}

/// The bytes at the beginning of a block of zeros, truncated to its size.
fn block(bytes: &[u8]) -> [u8; PASSWORD_BYTES_MAX] {
    let mut block = [0; PASSWORD_BYTES_MAX];
    let length = bytes.len().min(PASSWORD_BYTES_MAX);
    block[..length].copy_from_slice(&bytes[..length]);
    block
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> Option<SocketAddr> {
        Some(text.parse().unwrap())
    }

    #[test]
    fn wrong_guesses_of_an_address_are_answered_one_after_another_and_others_are_not_held_up() {
        let wrong = WrongPasswords::default();
        let attacker = address("10.0.0.1:1000");
        let now = Timestamp(1_000_000_000);
        for guess in 1..=20_u32 {
            assert!(!wrong.bars(attacker, now), "{guess}");
            let other_port = address(&format!("10.0.0.1:{guess}"));
            assert_eq!(wrong.record(other_port, now), now.after(WRONG_PASSWORD_DELAY * guess));
        }
        assert!(wrong.bars(attacker, now));
        assert!(!wrong.bars(address("10.0.0.2:1000"), now));
        assert_eq!(wrong.record(address("10.0.0.2:1000"), now), now.after(WRONG_PASSWORD_DELAY));
        let later = now.after(WRONG_PASSWORD_DELAY);
        assert!(!wrong.bars(attacker, later), "one of them has been answered");
        (0..100).for_each(|_| _ = wrong.record(address("127.0.0.1:1"), now));
        assert!(!wrong.bars(address("127.0.0.1:2"), now), "the operator is let try");
        assert!(!wrong.bars(address("[::ffff:127.0.0.1]:2"), now));
        (0..100).for_each(|_| _ = wrong.record(None, now));
        assert!(!wrong.bars(None, now), "so is the operator at the Unix socket");
        (0..100).for_each(|_| _ = wrong.record(address("[2001:db8::1]:1"), now));
        assert!(wrong.bars(address("[2001:db8::2]:1"), now), "another address of the same host");
    }

    #[test]
    fn guesses_of_one_moment_count_for_each_other() {
        let wrong = WrongPasswords::default();
        let attacker = address("10.0.0.1:1000");
        let now = Timestamp(1_000_000_000);
        let looked_at = (0..300).filter(|_| {
            let mut looked = false;
            let reported = wrong.look_at(attacker, now, || {
                looked = true;
                false
            });
            assert!(reported.is_err());
            looked
        });
        assert_eq!(looked_at.count(), 20);
        assert!(wrong.look_at(attacker, now, || true).is_err(), "the right one comes too late");
        assert!(wrong.look_at(address("10.0.0.2:1"), now, || true).is_ok());
    }

    #[test]
    fn the_addresses_that_are_remembered_are_bounded() {
        let wrong = WrongPasswords::default();
        for host in 0..2 * WRONG_PASSWORD_ADDRESSES_MAX as u32 {
            let address = SocketAddr::from((std::net::Ipv4Addr::from(0x0a00_0000 + host), 1));
            wrong.record(Some(address), Timestamp(u64::from(host)));
        }
        assert_eq!(wrong.0.lock().len(), WRONG_PASSWORD_ADDRESSES_MAX);
    }

    #[test]
    fn only_the_password_itself_is_right() {
        let password = Password::new(b"open sesame").unwrap();
        assert!(is_right(&password, b"open sesame"));
        for guess in [&b""[..], b"open sesam", b"open sesame\0", b"Open sesame", &[b'o'; 5000]] {
            assert!(!is_right(&password, guess), "{guess:?}");
        }
        let longest = vec![b'x'; PASSWORD_BYTES_MAX];
        let password = Password::new(&longest).unwrap();
        assert!(is_right(&password, &longest));
        assert!(!is_right(&password, &[&longest[..], b"x"].concat()));
    }

    #[test]
    fn a_password_is_known_once_it_was_right() {
        let rules = "on #2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b -@all";
        let key = PasswordKey::new();
        let account = Account::new(User::parse("a", rules).expect("they are valid"), 1);
        assert!(!account.knows(&key, b"secret"));
        assert!(!account.accepts(&key, b"Secret") && !account.knows(&key, b"Secret"));
        assert!(account.accepts(&key, b"secret") && account.knows(&key, b"secret"));
        assert!(!account.knows(&key, b"Secret") && !account.knows(&PasswordKey::new(), b"secret"));
        let account = Account::new(User::parse("a", "on nopass -@all").expect("they are valid"), 1);
        let passwords = 0..=PASSWORDS_MAX as u8;
        assert!(passwords.clone().all(|password| account.accepts(&key, &[password])));
        assert!(passwords.into_iter().all(|password| account.knows(&key, &[password]) == (password > 0)));
    }
}
