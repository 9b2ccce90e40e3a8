//! At the memory limit of a standalone node, `MSETNX` and `MSETEX` store all their keys or none.

use std::collections::BTreeMap;

use fastrand::Rng;
use support::harness::{Client, Reply, node};

const LIMIT_BYTES: u64 = 1 << 20;
/// About half of so many keys fit.
const KEYS: usize = 200;
const VALUE_BYTES_MAX: usize = 20_000;

/// The keys that exist, each with its value and whether it expires.
type Model = BTreeMap<String, (String, bool)>;

#[track_caller]
fn assert_holds(client: &mut Client, model: &Model, key: &str, step: usize) {
    let (value, expires) =
        model.get(key).map_or((Reply::Null, false), |(value, expires)| (Reply::bulk(value), *expires));
    assert!(client.call(&["GET", key]) == value, "step {step}: {key} has another value");
    assert_eq!(matches!(client.call(&["TTL", key]), Reply::Integer(1..)), expires, "step {step}: {key}");
}

/// Two to six keys that all exist, that are all absent, or that are any. A key may be listed twice.
fn draw_pairs(random: &mut Rng, model: &Model, step: usize) -> Vec<[String; 2]> {
    let exists = [Some(true), Some(false), Some(false), None][random.usize(..4)];
    let is_wanted = |key: &String| exists.is_none_or(|exists| model.contains_key(key) == exists);
    let keys: Vec<String> = (0..KEYS).map(|key| format!("key{key}")).filter(is_wanted).collect();
    let pair = |number| {
        let key = random.choice(&keys).map_or("key0", String::as_str).to_owned();
        [key, format!("{step}:{number}:{}", "v".repeat(random.usize(..VALUE_BYTES_MAX)))]
    };
    (0..2 + step % 5).map(pair).collect()
}

#[test]
fn msetnx_and_msetex_store_all_keys_or_none_at_the_limit() {
    let node = node(|config| config.store.memory_bytes_max = Some(LIMIT_BYTES));
    let (mut client, mut random, mut model) =
        (Client::connect(node.address()), Rng::with_seed(1), Model::new());
    // How often each form was stored, and how often it was refused for memory.
    let mut counts: BTreeMap<&str, [usize; 2]> = BTreeMap::new();
    for step in 0..2_000 {
        let forms = ["MSETNX", "MSETEX", "MSETEX EX 1000", "MSETEX NX EX 1000", "MSETEX XX"];
        let (form, pairs) = (forms[random.usize(..forms.len())], draw_pairs(&mut random, &model, step));
        let mut words: Vec<String> = form.split(' ').map(str::to_owned).collect();
        let count = (form != "MSETNX").then(|| pairs.len().to_string());
        words.splice(1..1, count.into_iter().chain(pairs.iter().flatten().cloned()));
        let existing = pairs.iter().filter(|[key, _]| model.contains_key(key)).count();
        let applies = !(form.contains("NX") && existing > 0 || form.contains("XX") && existing < pairs.len());
        match client.call(&words) {
            Reply::Integer(0) if !applies => {}
            Reply::Integer(1) if applies => {
                let expires = form.contains(" EX ");
                model.extend(pairs.iter().cloned().map(|[key, value]| (key, (value, expires))));
                counts.entry(form).or_default()[0] += 1;
            }
            Reply::Error(text) if text.starts_with("OOM ") => counts.entry(form).or_default()[1] += 1,
            other => panic!("step {step}, {form}: {other:?}"),
        }
        pairs.iter().for_each(|[key, _]| assert_holds(&mut client, &model, key, step));
        // Removals leave room for some values of the next command, and now and then for all.
        let key = format!("key{}", random.usize(..KEYS));
        assert_eq!(client.call(&["DEL", &key]), Reply::Integer(model.remove(&key).is_some().into()));
    }
    (0..KEYS).for_each(|key| assert_holds(&mut client, &model, &format!("key{key}"), 2_000));
    println!("{counts:?}");
    assert!(counts.len() == 5 && counts.values().flatten().all(|&count| count >= 5), "{counts:?}");
}
