//! Turns a command that a source sends to its replicas into the commands of a client with the same effect.
//!
//! Invariant: what is not understood stays as it is, so that the target refuses it and nothing is lost silently.
//! Expiry times, transactions and the commands about a whole server are left to the caller.
//!
//! Source: the streams of Redis 6.2 to 8.8 and of Valkey 9.

use rustc_apfloat::ieee::Double;
use rustc_apfloat::{Float, Round};

type Words = Vec<Vec<u8>>;

/// A key that exists only inside one transaction of the target.
const SCRATCH_KEY: &[u8] = b"annulus:follow-dense";

/// The length of a dense HyperLogLog: a head, and 16,384 registers of six bits.
const DENSE_BYTES: usize = 16 + 16_384 * 6 / 8;

/// The commands for one whose name is in capitals. They must run in one transaction.
pub fn for_clients(mut words: Vec<Vec<u8>>) -> Vec<Vec<Vec<u8>>> {
    match &words[0][..] {
        // Annulus stores neither the last estimate of a HyperLogLog nor the ids of producers' messages.
        b"PFCOUNT" | b"XCFGSET" | b"XIDMPRECORD" => return Vec::new(),
        b"PFDEBUG" if words.len() == 3 && is(&words, 1, &["GETREG", "TODENSE"]) => {
            return make_dense(&words[2]);
        }
        b"XADD" | b"XTRIM" => return with_stream_options_of_clients(words).into_iter().collect(),
        b"SET" => drop_conditions(&mut words),
        // Its condition has held, and MSET takes more keys.
        b"MSETNX" => words[0] = b"MSET".into(),
        // Only Redis 6.2 takes this number, whose negation overflows to itself.
        b"DECRBY" if is(&words, 2, &["-9223372036854775808"]) => words[0] = b"INCRBY".into(),
        b"HSETEX" => put_fields_last(&mut words, 2),
        b"HEXPIRE" | b"HEXPIREAT" | b"HPEXPIRE" | b"HPEXPIREAT" | b"HGETEX" => put_fields_last(&mut words, 1),
        _ => places_of_scores(&words).into_iter().for_each(|at| write_in_decimal(&mut words[at])),
    }
    vec![words]
}

fn is(words: &[Vec<u8>], at: usize, names: &[&str]) -> bool {
    words.get(at).is_some_and(|word| names.iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes())))
}

fn count_at(words: &[Vec<u8>], at: usize) -> Option<usize> {
    str::from_utf8(words.get(at)?).ok()?.parse().ok().filter(|count| *count < words.len())
}

fn remove(words: &mut Words, at: usize, count: usize) {
    words.drain(at..words.len().min(at + count));
}

/// A merge with an empty dense HyperLogLog changes only the encoding.
fn make_dense(key: &[u8]) -> Vec<Words> {
    let mut empty = b"HYLL".to_vec();
    empty.resize(DENSE_BYTES, 0);
    vec![
        vec![b"SET".into(), SCRATCH_KEY.into(), empty],
        vec![b"PFMERGE".into(), key.into(), SCRATCH_KEY.into()],
        vec![b"DEL".into(), SCRATCH_KEY.into()],
    ]
}

/// XADD or XTRIM without the options that mean nothing to the target; `None` if it has changed no entry.
fn with_stream_options_of_clients(mut words: Words) -> Option<Words> {
    let mut at = 2;
    let mut names_producer = false;
    while let Some(option) = words.get(at).map(|word| word.to_ascii_uppercase()) {
        names_producer |= option.starts_with(b"IDMP");
        match &option[..] {
            b"MAXLEN" | b"MINID" => at += 2 + usize::from(is(&words, at + 1, &["=", "~"])),
            b"NOMKSTREAM" | b"DELREF" | b"ACKED" => at += 1,
            // This word names the default.
            b"KEEPREF" => remove(&mut words, at, 1),
            // The source has replaced `~` by the exact result, and a replica ignores the limit.
            b"LIMIT" | b"IDMPAUTO" => remove(&mut words, at, 2),
            b"IDMP" => remove(&mut words, at, 3),
            // The source has chosen no id, because the producer has repeated a message.
            b"*" if names_producer => return None,
            _ => break,
        }
    }
    Some(words)
}

/// A SET is sent only if its comparison has held. Redis takes several of them, and loses the operand `get`.
fn drop_conditions(words: &mut Words) {
    let mut at = 3;
    while at < words.len() {
        if is(words, at, &["IFEQ", "IFNE", "IFDEQ", "IFDNE"]) {
            remove(words, at, 2);
        } else {
            at += 1;
        }
    }
}

/// Redis also takes options behind the fields.
fn put_fields_last(words: &mut [Vec<u8>], words_per_field: usize) {
    let Some(at) = (2..words.len()).find(|at| is(words, *at, &["FIELDS"])) else { return };
    let length = count_at(words, at + 1).map(|count| 2 + count * words_per_field);
    if let Some(length) = length.filter(|length| at + length < words.len()) {
        words[at..].rotate_left(length);
    }
}

/// The indexes of the scores, weights and ends of ranges in a command of sorted sets.
fn places_of_scores(words: &[Vec<u8>]) -> Vec<usize> {
    let behind = |at: usize| at..words.len();
    match &words[0][..] {
        b"ZADD" => behind(2)
            .skip_while(|at| is(words, *at, &["NX", "XX", "GT", "LT", "CH", "INCR"]))
            .step_by(2)
            .collect(),
        b"ZINCRBY" => behind(2).take(1).collect(),
        b"ZREMRANGEBYSCORE" => behind(2).collect(),
        b"ZRANGESTORE" if behind(5).any(|at| is(words, at, &["BYSCORE"])) => vec![3, 4],
        b"ZUNIONSTORE" | b"ZINTERSTORE" => {
            count_at(words, 2).into_iter().flat_map(|keys| behind(3 + keys)).collect()
        }
        _ => Vec::new(),
    }
}

/// Redis and Valkey 9.0 read a score as C does: also in hexadecimal digits, or behind spaces.
fn write_in_decimal(word: &mut Vec<u8>) {
    let start = usize::from(word.starts_with(b"("));
    let spaces = word[start..].len() - word[start..].trim_ascii_start().len();
    word.drain(start..start + spaces);
    if let [b'0', b'x' | b'X', ..] | [b'+' | b'-', b'0', b'x' | b'X', ..] = word[start..] {
        let text = String::from_utf8_lossy(&word[start..]).to_ascii_lowercase();
        let text = if text.contains('p') { text } else { text + "p0" };
        if let Ok(read) = Double::from_str_r(&text, Round::NearestTiesToEven) {
            word.truncate(start);
            word.extend(format!("{:e}", f64::from_bits(read.value.to_bits() as u64)).bytes());
        }
    }
}
