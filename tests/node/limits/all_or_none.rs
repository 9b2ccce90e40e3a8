//! At the memory limit of a standalone node, a command with several keys changes all of them or none.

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

#[test]
fn moves_and_copies_change_both_keys_or_none_at_the_limit_also_onto_themselves() {
    let node = node(|config| config.store.memory_bytes_max = Some(LIMIT_BYTES));
    let mut client = Client::connect(node.address());
    let mut random = Rng::with_seed(1);
    let mut lists: BTreeMap<String, Vec<String>> = BTreeMap::new();
    // How often a command was refused for memory, and how often a source was its destination.
    let mut refused = 0;
    let mut onto_itself = 0;
    for step in 0..3_000 {
        let from = format!("key{}", random.usize(..40));
        let to = if random.u8(..8) == 0 { from.clone() } else { format!("key{}", random.usize(..40)) };
        let element = format!("{step}:{}", "v".repeat(random.usize(..VALUE_BYTES_MAX)));
        let mut after = lists.clone();
        let source = lists.get(&from).cloned();
        let words = match (random.u8(..8), source) {
            (0 | 1, Some(_)) => {
                let moved = after.get_mut(&from).unwrap().remove(0);
                after.entry(to.clone()).or_default().push(moved);
                vec!["LMOVE", &from, &to, "LEFT", "RIGHT"]
            }
            (2, Some(source)) => {
                after.remove(&from);
                after.insert(to.clone(), source);
                vec!["RENAME", &from, &to]
            }
            (3 | 4, Some(source)) if from != to => {
                after.insert(to.clone(), source);
                vec!["COPY", &from, &to, "REPLACE"]
            }
            _ => {
                after.entry(from.clone()).or_default().push(element.clone());
                vec!["RPUSH", &from, &element]
            }
        };
        onto_itself += usize::from(from == to && words[0] != "RPUSH");
        after.retain(|_, list| !list.is_empty());
        match client.call(&words) {
            Reply::Error(text) if text.starts_with("OOM ") => refused += usize::from(words[0] != "RPUSH"),
            Reply::Error(text) => panic!("step {step}, {}: {text}", words[0]),
            _ => lists = after,
        }
        for key in [&from, &to] {
            let list = Reply::List(lists.get(key).into_iter().flatten().map(Reply::bulk).collect());
            assert!(client.call(&["LRANGE", key, "0", "-1"]) == list, "step {step}, {}: {key}", words[0]);
        }
    }
    assert!(refused >= 10 && onto_itself >= 10, "{refused} refused, {onto_itself} onto themselves");
}
