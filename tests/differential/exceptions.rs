//! Where replies may differ, and why. Whatever is not listed here must be the same to the byte.

use annulus::config::QUOTED_OPTION_BYTES_MAX;

use crate::differential::servers::bulks;
use crate::differential::tree::Tree;

/// Judges two replies, the reference's first.
type Agree = fn(&[u8], &[u8]) -> Result<(), String>;

pub(crate) struct Exception {
    /// The command, and its subcommand if that decides.
    name: &'static [&'static str],
    #[expect(dead_code, reason = "it is for the reader of the table")]
    reason: &'static str,
    agree: Agree,
}

/// How far apart moments may be that two servers computed from their own clocks.
///
/// The servers run a batch one after the other, so on a busy machine a batch with collections of 100,000 elements can
/// exceed this. Repeat such a seed alone; 14344367234590815009 through a ring has batches of several seconds.
const MOMENT_TOLERANCE_MS: i64 = 5_000;

/// The same for the times in streams, which a batch with large collections delays.
pub(crate) const CLOCKS_APART_MS: i64 = 60_000;

/// Scripts that return the reply to the command in their arguments, so that its exception applies to theirs.
pub(crate) const RELAYS: &[&str] =
    &["return redis.pcall(unpack(ARGV))", "redis.setresp(3) return redis.pcall(unpack(ARGV))"];

const UNORDERED: &str = "the order of a hash or a set is nobody's promise";
const RANDOM: &str = "it is random; outside programs, a dialogue checks the members";
const PAGED: &str = "pages and cursors follow the layout; outside programs, a dialogue compares whole scans";
const TIMED: &str = "times come from the server's clock, and the nodes of a radix tree from its layout";

const ARGUMENTS_FIRST: &str = "wrong arguments are refused whether the key is present or not; redis-server 7.0 looks \
                               at the key first";

const EXCEPTIONS: &[Exception] = &[
    Exception { name: &["ttl"], reason: "what is left depends on when it is asked", agree: seconds_apart },
    Exception { name: &["expiretime"], reason: "computed from the server's clock", agree: seconds_apart },
    Exception { name: &["pttl"], reason: "what is left depends on when it is asked", agree: moments_apart },
    Exception { name: &["pexpiretime"], reason: "computed from the server's clock", agree: moments_apart },
    Exception { name: &["httl"], reason: "what is left depends on when it is asked", agree: seconds_apart },
    Exception { name: &["hexpiretime"], reason: "computed from the server's clock", agree: seconds_apart },
    Exception { name: &["hpttl"], reason: "what is left depends on when it is asked", agree: moments_apart },
    Exception { name: &["hpexpiretime"], reason: "computed from the server's clock", agree: moments_apart },
    Exception {
        name: &["keys"],
        reason: "the order of keys is nobody's promise; and of the patterns that match all, only `*` itself \
                 matches the empty key there",
        agree: same_set,
    },
    Exception {
        name: &["scan", "0"],
        reason: "keys come in the order of the ring here; a whole walk finds the same",
        agree: same_page,
    },
    Exception {
        name: &["scan"],
        reason: "another cursor than 0 is a place on the ring here, and a bucket there; one that no server gives, \
                 empty or negative, is refused here",
        agree: same_kind_or_no_cursor,
    },
    Exception {
        name: &["dbsize"],
        reason: "a key that was set to expire in the past is counted there until somebody looks, and removed here",
        agree: no_more,
    },
    Exception { name: &["randomkey"], reason: "it is random", agree: same_kind },
    Exception {
        name: &["memory", "usage"],
        reason: "the layouts differ, and so do the bytes; a key that has expired is still measured there",
        agree: both_measured,
    },
    Exception { name: &["object", "help"], reason: "it tells what this server does", agree: same_kind },
    Exception { name: &["memory", "help"], reason: "it tells what this server does", agree: same_kind },
    Exception {
        name: &["object", "encoding"],
        reason: "told from the value: what APPEND or SETRANGE left is not remembered as raw",
        agree: same_kind,
    },
    Exception { name: &["bitcount"], reason: ARGUMENTS_FIRST, agree: same_or_refused_first },
    Exception {
        name: &["lcs"],
        reason: "the limit of the lengths is another one; options are checked before the types of the keys",
        agree: same_or_too_long,
    },
    Exception { name: &["getex"], reason: ARGUMENTS_FIRST, agree: same_or_refused_first },
    Exception { name: &["bitpos"], reason: ARGUMENTS_FIRST, agree: same_or_refused_first },
    Exception {
        name: &["object", "refcount"],
        reason: "small numbers are not shared here, so that the answer is always 1",
        agree: same_kind,
    },
    Exception {
        name: &["object", "idletime"],
        reason: "counted from the last write, because reads leave no trace here",
        agree: same_kind,
    },
    Exception { name: &["hgetall"], reason: UNORDERED, agree: same_pairs },
    Exception { name: &["hkeys"], reason: UNORDERED, agree: same_items },
    Exception { name: &["hvals"], reason: UNORDERED, agree: same_items },
    Exception { name: &["sdiff"], reason: UNORDERED, agree: same_items },
    Exception { name: &["sinter"], reason: UNORDERED, agree: same_items },
    Exception { name: &["smembers"], reason: UNORDERED, agree: same_items },
    Exception { name: &["sunion"], reason: UNORDERED, agree: same_items },
    Exception { name: &["hrandfield"], reason: RANDOM, agree: same_shape },
    Exception { name: &["srandmember"], reason: RANDOM, agree: same_shape },
    Exception { name: &["zrandmember"], reason: RANDOM, agree: same_shape },
    Exception { name: &["hscan"], reason: PAGED, agree: same_kind_or_no_cursor },
    Exception { name: &["sscan"], reason: PAGED, agree: same_kind_or_no_cursor },
    Exception { name: &["zscan"], reason: PAGED, agree: same_kind_or_no_cursor },
    Exception { name: &["xgroup", "help"], reason: "it tells what this server does", agree: same_kind },
    Exception { name: &["xinfo", "help"], reason: "it tells what this server does", agree: same_kind },
    Exception { name: &["xinfo"], reason: TIMED, agree: same_but_for_times },
    Exception { name: &["xpending"], reason: TIMED, agree: same_but_for_times },
];

/// What a cluster computes from what each node has at that moment; a replica may follow a moment later.
const COMPUTED: &str = "dbsize";

/// Whether a cluster must reply to a command as the reference does.
pub(crate) fn is_clustered(command: &[Vec<u8>]) -> bool {
    !is(&command[0], COMPUTED)
}

/// Whether the references may store a wrong number: if BITFIELD sets a signed field to a number near -2^63, a
/// subtraction overflows there, and the field saturates at its highest number instead of its lowest.
pub(crate) fn is_miscalculated(command: &[Vec<u8>]) -> bool {
    let sets_lowest = |words: &[Vec<u8>]| is(&words[0], "set") && words[3].starts_with(b"-922337203685477");
    is(&command[0], "bitfield")
        && command.iter().any(|word| is(word, "sat"))
        && command.windows(4).any(sets_lowest)
}

/// Whether the reference's reply is an accident of its implementation, which Annulus does not copy.
pub(crate) fn is_accidental(command: &[Vec<u8>]) -> bool {
    let number = |word: &Vec<u8>| String::from_utf8_lossy(word).parse::<i64>().unwrap_or(0);
    let after =
        |option| command.windows(2).filter(move |pair| is(&pair[0], option)).map(|pair| number(&pair[1]));
    match command[0].to_ascii_lowercase().as_slice() {
        // In a small list, the index is cut to 32 bits.
        b"lset" => command.get(2).is_some_and(|index| i32::try_from(number(index)).is_err()),
        // The keys of a PFMERGE without sources are not found.
        b"command" => command.len() == 4 && is(&command[2], "pfmerge"),
        // A key with this name is taken for the word FIELDS.
        b"hgetex" | b"hsetex" => command.get(1).is_some_and(|key| is(key, "fields")),
        // Memory for so many ids is allocated first.
        b"xautoclaim" => after("count").any(|count| (1 << 24..1 << 59).contains(&count)),
        // A negative offset gives nothing in a small sorted set, and counts from the end in a large one.
        name if name.starts_with(b"zr") => after("limit").any(|offset| offset < 0),
        // The search begins at a tile that was never initialized.
        b"geosearch" | b"geosearchstore" => has_center_beyond_grid(command),
        _ => false,
    }
}

/// Whether the command has a polygon whose vertices, added in space, point beyond the latitudes that have tiles.
fn has_center_beyond_grid(command: &[Vec<u8>]) -> bool {
    let polygon = command.iter().skip_while(|word| !is(word, "bypolygon")).skip(1);
    let mut numbers = polygon.map_while(|word| String::from_utf8_lossy(word).parse::<f64>().ok());
    let vertices = numbers.next().unwrap_or(0.0) as usize;
    let angles: Vec<f64> = numbers.map(f64::to_radians).collect();
    let [x, y, z] = angles.as_chunks::<2>().0.iter().take(vertices).fold([0.0; 3], |[x, y, z], vertex| {
        let (longitude, latitude) = (vertex[0], vertex[1]);
        [x + latitude.cos() * longitude.cos(), y + latitude.cos() * longitude.sin(), z + latitude.sin()]
    });
    f64::atan2(z, f64::hypot(x, y)).to_degrees().abs() > 85.051_128_78
}

/// Whether BITFIELD names an offset within the references' 512 MiB but beyond the 16 MiB of `value-max`, which Annulus
/// refuses first. The generator makes one only where it leaves out a word, so that a number takes the offset's place.
pub(crate) fn is_beyond_value_max(command: &[Vec<u8>]) -> bool {
    let is_far = |words: &[Vec<u8>]| {
        let offset = String::from_utf8_lossy(&words[2]).parse::<u64>();
        ["get", "set", "incrby"].iter().any(|action| is(&words[0], action))
            && offset.is_ok_and(|offset| (16 << 23..512 << 23).contains(&offset))
    };
    (is(&command[0], "bitfield") || is(&command[0], "bitfield_ro")) && command.windows(3).any(is_far)
}

/// The exception that applies to a command, if one does.
pub(crate) fn of(command: &[Vec<u8>]) -> Option<&'static Exception> {
    EXCEPTIONS.iter().find(|exception| {
        let words = exception.name.iter().zip(command);
        command.len() >= exception.name.len() && words.into_iter().all(|(name, word)| is(word, name))
    })
}

/// Whether two replies to a command agree, the reference's first; if not, how they differ.
pub(crate) fn judge(command: &[Vec<u8>], expected: &[u8], actual: &[u8]) -> Result<(), String> {
    let is_relayed = command.len() > 3 && RELAYS.iter().any(|source| source.as_bytes() == command[1]);
    match of(if is_relayed { &command[3..] } else { command }) {
        _ if expected == actual => Ok(()),
        // The errors of streams quote arguments as UTF-8 here.
        _ if quotes_argument(expected) && String::from_utf8_lossy(expected).as_bytes() == actual => Ok(()),
        _ if is_cut_quotation(expected, actual) => Ok(()),
        Some(exception) => (exception.agree)(expected, actual),
        None if has_scores(command) && unsigned_zeros(expected) == unsigned_zeros(actual) => Ok(()),
        None => Err(differ(expected, actual)),
    }
}

/// Whether both are one error, in which Annulus quotes only the first 4,096 bytes of a wrong word.
fn is_cut_quotation(expected: &[u8], actual: &[u8]) -> bool {
    let quoted = actual.strip_suffix(b"\r\n").filter(|text| text.len() > QUOTED_OPTION_BYTES_MAX);
    actual.starts_with(b"-ERR ") && quoted.is_some_and(|text| expected.starts_with(text))
}

fn quotes_argument(reply: &[u8]) -> bool {
    reply.starts_with(b"-NOGROUP") || reply.starts_with(b"-ERR Unrecognized XCLAIM option")
}

/// Whether a command, or the one in a script's arguments, is about sorted sets.
fn has_scores(command: &[Vec<u8>]) -> bool {
    command.iter().any(|word| word.starts_with(b"zset:")) || command[0].to_ascii_lowercase().starts_with(b"z")
}

/// The reference keeps the sign of a score of zero in large sorted sets, and drops it in small ones.
fn unsigned_zeros(reply: &[u8]) -> String {
    reply.escape_ascii().to_string().replace(r"$2\r\n-0\r", r"$1\r\n0\r").replace(r",-0\r", r",0\r")
}

pub(crate) fn is(word: &[u8], name: &str) -> bool {
    word.eq_ignore_ascii_case(name.as_bytes())
}

/// Both replies; of long ones, the part around their first difference.
pub(crate) fn differ(expected: &[u8], actual: &[u8]) -> String {
    let from =
        expected.iter().zip(actual).take_while(|(there, here)| there == here).count().saturating_sub(200);
    let part = |reply: &[u8]| reply[from..reply.len().min(from + 700)].escape_ascii().to_string();
    format!("  from byte {from}\n  reference: {}\n  Annulus:   {}", part(expected), part(actual))
}

fn same_after(change: fn(Tree) -> Tree, expected: &[u8], actual: &[u8]) -> Result<(), String> {
    if change(Tree::of(expected)) == change(Tree::of(actual)) {
        Ok(())
    } else {
        Err(differ(expected, actual))
    }
}

fn same_items(expected: &[u8], actual: &[u8]) -> Result<(), String> {
    same_after(|reply| reply.sorted(1), expected, actual)
}

fn same_pairs(expected: &[u8], actual: &[u8]) -> Result<(), String> {
    same_after(|reply| reply.sorted(2), expected, actual)
}

fn same_shape(expected: &[u8], actual: &[u8]) -> Result<(), String> {
    same_after(|reply| reply.shape(), expected, actual)
}

fn same_but_for_times(expected: &[u8], actual: &[u8]) -> Result<(), String> {
    first_difference(&Tree::of(expected), &Tree::of(actual), b"")
        .map_or(Ok(()), |part| Err(format!("  {part}\n{}", differ(expected, actual))))
}

/// Compares two descriptions of a stream, or the parts of them that follow `label`.
fn first_difference(there: &Tree, here: &Tree, label: &[u8]) -> Option<String> {
    let is_near = there.integer().zip(here.integer()).is_some_and(|(there, here)| match label {
        b"radix-tree-keys" | b"radix-tree-nodes" => true,
        b"idle" | b"inactive" | b"seen-time" | b"active-time" => {
            there.min(here) >= 0 && (there - here).abs() <= CLOCKS_APART_MS
        }
        _ => false,
    });
    if !is_near && (there.kind, &there.text) != (here.kind, &here.text) {
        let [label, there, here] = [label, &there.text, &here.text].map(<[u8]>::escape_ascii);
        return Some(format!("after {label}, the reference has {there} and Annulus {here}"));
    }
    // A pending entry ends with its time and the count of its deliveries.
    let is_pending = matches!(&there.items[..], [.., time, count] if time.kind == b':' && count.kind == b':');
    there.items.iter().zip(&here.items).enumerate().find_map(|(place, (item, other))| {
        let label = match place {
            0 => &b""[..],
            _ if is_pending && place == there.items.len() - 2 => b"idle",
            _ => &there.items[place - 1].text,
        };
        first_difference(item, other, label)
    })
}

fn integer(reply: &[u8]) -> Option<i64> {
    std::str::from_utf8(reply.strip_prefix(b":")?).ok()?.trim_end().parse().ok()
}

/// Both are the same moment, or lists of the same moments, within the tolerance.
fn apart(expected: &[u8], actual: &[u8], tolerance: i64) -> Result<(), String> {
    fn is_near(there: &Tree, here: &Tree, tolerance: i64) -> bool {
        match there.integer().zip(here.integer()) {
            // What is no moment must be the same: -1, -2.
            Some((there, here)) if there >= 0 && here >= 0 => there.abs_diff(here) <= tolerance as u64,
            _ => {
                (there.kind, &there.text) == (here.kind, &here.text)
                    && there
                        .items
                        .iter()
                        .zip(&here.items)
                        .all(|(there, here)| is_near(there, here, tolerance))
            }
        }
    }
    if is_near(&Tree::of(expected), &Tree::of(actual), tolerance) {
        Ok(())
    } else {
        Err(differ(expected, actual))
    }
}

fn seconds_apart(expected: &[u8], actual: &[u8]) -> Result<(), String> {
    apart(expected, actual, MOMENT_TOLERANCE_MS / 1000)
}

fn moments_apart(expected: &[u8], actual: &[u8]) -> Result<(), String> {
    apart(expected, actual, MOMENT_TOLERANCE_MS)
}

fn no_more(expected: &[u8], actual: &[u8]) -> Result<(), String> {
    let fewer = integer(expected)
        .zip(integer(actual))
        .is_some_and(|(there, here)| here <= there && there - here < 10);
    if fewer || expected == actual { Ok(()) } else { Err(differ(expected, actual)) }
}

fn same_set(expected: &[u8], actual: &[u8]) -> Result<(), String> {
    if !expected.starts_with(b"*") {
        return if expected == actual { Ok(()) } else { Err(differ(expected, actual)) };
    }
    let sorted = |reply: &[u8]| {
        let mut keys = bulks(reply);
        keys.retain(|key| !key.is_empty());
        keys.sort_unstable();
        keys
    };
    if sorted(expected) == sorted(actual) { Ok(()) } else { Err(differ(expected, actual)) }
}

/// Pages that hold all keys are the same set; of others only the kind is.
fn same_page(expected: &[u8], actual: &[u8]) -> Result<(), String> {
    let all = |reply: &[u8]| bulks(reply).first().is_some_and(|cursor| cursor == b"0");
    if all(expected) && all(actual) { same_set(expected, actual) } else { same_kind(expected, actual) }
}

fn same_kind_or_no_cursor(expected: &[u8], actual: &[u8]) -> Result<(), String> {
    if actual == b"-ERR invalid cursor\r\n" { Ok(()) } else { same_kind(expected, actual) }
}

fn same_or_refused_first(expected: &[u8], actual: &[u8]) -> Result<(), String> {
    let of_absent_key: [&[u8]; 4] = [b":0\r\n", b":-1\r\n", b"$-1\r\n", b"_\r\n"];
    let same = expected == actual || actual.starts_with(b"-ERR ") && of_absent_key.contains(&expected);
    if same { Ok(()) } else { Err(differ(expected, actual)) }
}

fn same_or_too_long(expected: &[u8], actual: &[u8]) -> Result<(), String> {
    let same = expected == actual
        || actual.starts_with(b"-ERR values of ") && expected.starts_with(b"-ERR Insuff")
        || actual.starts_with(b"-ERR ") && expected.starts_with(b"-ERR The specified keys");
    if same { Ok(()) } else { Err(differ(expected, actual)) }
}

fn both_measured(expected: &[u8], actual: &[u8]) -> Result<(), String> {
    if integer(expected).is_some() && nothing(actual) { Ok(()) } else { same_kind(expected, actual) }
}

fn nothing(reply: &[u8]) -> bool {
    reply == b"$-1\r\n" || reply == b"_\r\n"
}

/// Both an error and the same one, both nothing, both a number, or both something else.
fn same_kind(expected: &[u8], actual: &[u8]) -> Result<(), String> {
    let same = match expected[0] {
        b'-' => expected == actual,
        _ => expected[0] == actual[0] && nothing(expected) == nothing(actual),
    };
    if same { Ok(()) } else { Err(differ(expected, actual)) }
}
