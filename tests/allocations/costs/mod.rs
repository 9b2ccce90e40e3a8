//! A command costs what it reads and changes, whatever the size of its value. The sweep tries every command in the
//! forms of `forms.txt`, which also gives the reason for each form that may cost more on a larger value.

mod keys;

use std::collections::BTreeMap;

use annulus::command::spec::{COMMANDS, ProgramCommand, Subject};
use annulus::types::WallTime;

use keys::{Cost, Keys};

/// The elements of a value of the usual size. A string has so many hundreds of bytes.
const USUAL: usize = 100;

/// The elements of a batch.
const BATCH: usize = 10;

/// What each element may cost beyond twice the usual, in bytes and in steps, because it lies in pages of its own.
const PER_ELEMENT: usize = 16 << 10;

/// The keys of the sweep, each with the command that fills it, and a small change.
const KEYS: [(&str, &str, &str); 12] = [
    ("string", "", "SETBIT string 77 1"),
    ("number", "", "INCR number"),
    ("sketch", "PFADD sketch {@}", "PFADD sketch change"),
    ("hash", "HSET hash {@ #}", "HSET hash change 1"),
    ("timed", "HSETEX timed PX 5000 FIELDS N {@ #}", "HSETEX timed PX 9 FIELDS 1 change 1"),
    ("list", "RPUSH list {@}", "LSET list 50 change"),
    ("set", "SADD set {@}", "SADD set change"),
    ("integers", "SADD integers {#}", "SADD integers 0"),
    ("few", "", "SADD few change"),
    ("zset", "ZADD zset {# @}", "ZADD zset 99999 z"),
    ("places", "", "GEOADD places 9 9 change"),
    ("stream", "", "XADD stream * change 1"),
];

/// The command of a form for so many `elements` from the `first` on, in values of this `size`.
fn command(form: &str, first: usize, elements: usize, size: usize) -> String {
    let fill = |words: &str, number: usize| {
        let words = words.replace('#', &number.to_string()).replace('@', &format!("element:{number:024}"));
        words.replace('%', &(number * size / (2 * BATCH)).to_string())
    };
    let form = format!("{form} ").replace(" N ", &format!(" {elements} "));
    let Some((before, (group, after))) =
        form.split_once('{').and_then(|it| Some((it.0, it.1.split_once('}')?)))
    else {
        return fill(form.trim_end(), first);
    };
    let groups: Vec<_> = (first..first + elements).map(|number| fill(group, number)).collect();
    format!("{before}{}{}", groups.join(" "), after.trim_end())
}

/// The keys of the sweep, with values of this size.
fn filled(size: usize) -> Keys {
    let mut keys = Keys::default();
    keys.now = WallTime(1000);
    let fillings = KEYS.iter().map(|key| key.1).filter(|form| !form.is_empty());
    let mut commands: Vec<_> = fillings.map(|form| command(form, 1, size, size)).collect();
    let places = (1..=size).map(|it| command(&format!(" {} {} @", it % 100, it / 200), it, 1, size));
    commands.push(format!("GEOADD places{}", places.collect::<String>()));
    commands.extend((1..=size).map(|number| command("XADD stream #-1 field @", number, 1, size)));
    commands.extend([format!("SETRANGE string {} x", 100 * size), command("SADD few {@}", 1, 5, size)]);
    commands.extend(["XGROUP CREATE stream idle 0", "XGROUP CREATE stream busy 0"].map(String::from));
    commands.extend(["XREADGROUP GROUP busy one STREAMS stream >", "SET number 1"].map(String::from));
    commands.extend(["XGROUP CREATECONSUMER stream busy two", "COPY string string DB 1"].map(String::from));
    // A sketch has two sizes only, and the sweep takes the larger.
    commands.extend([command("PFADD sketch {#}", 1, 3000, size), "SETBIT string 999 1".to_owned()]);
    let replies = keys.run(&commands);
    assert!(!replies.contains("\n-"), "{replies}");
    keys
}

/// The ways in which a form is tried, each with its name, its number of elements and its commands.
fn trials(form: &str, size: usize) -> [(&'static str, usize, Vec<String>); 5] {
    let commands = |first, elements| form.split(" & ").map(move |it| command(it, first, elements, size));
    let named = || KEYS.iter().filter(|key| form.split([' ', '{', '}']).any(|word| word == key.0));
    let changes = named().map(|key| key.2.to_owned());
    let expiries = named().map(|key| format!("PEXPIRE {} 9999", key.0));
    let batch = match form.contains('{') || format!("{form} ").contains(" N ") {
        true => commands(2, BATCH).collect(),
        false => (2..2 + BATCH).flat_map(|number| commands(number, 1)).collect(),
    };
    [
        ("alone", 1, commands(2, 1).collect()),
        ("twice", 2, commands(2, 1).chain(commands(3, 1)).collect()),
        ("in a batch", BATCH, batch),
        ("after PEXPIRE", 1, expiries.chain(commands(2, 1)).collect()),
        ("after a change", 2, changes.chain(commands(2, 1)).collect()),
    ]
}

/// Whether the `large` cost of so many elements is out of proportion to the `usual` one.
fn has_grown(usual: Cost, large: Cost, elements: usize) -> bool {
    let counts = |it: Cost| [it.allocated_bytes / 2, it.edited_bytes, it.committed_bytes, it.steps / 2];
    counts(usual)
        .into_iter()
        .zip(counts(large))
        .any(|(usual, large)| large > 2 * usual + elements * PER_ELEMENT)
}

/// The forms, each with the reason why its cost may grow.
fn forms() -> Vec<(&'static str, Option<&'static str>)> {
    let (mut forms, mut reason) = (Vec::new(), None);
    for line in include_str!("forms.txt").lines().filter(|line| !line.is_empty() && !line.starts_with("//")) {
        match line.strip_prefix("== ") {
            Some(next) => reason = Some(next),
            None => forms.extend(line.split("; ").map(|form| (form, reason))),
        }
    }
    forms
}

pub(crate) fn a_command_costs_what_it_reads_and_changes() {
    let (mut usual, mut large) = (filled(USUAL), filled(100 * USUAL));
    every_command_has_a_form();
    only_the_named_forms_cost_more_on_a_larger_value(&mut usual, &mut large);
    expired_fields_are_not_read(usual, large);
    many_edits_are_not_assembled();
    drawn_fields_are_live_and_equally_likely();
    commands_on_edited_strings_do_what_they_do_on_stored_ones();
}

fn every_command_has_a_form() {
    let forms = forms();
    for spec in COMMANDS {
        let is_named =
            |form: &str| form.trim_start_matches('!').split(' ').next() == Some(&spec.name.to_uppercase());
        let needs_one =
            spec.is_about_keys() || matches!(spec.subject, Subject::Program(ProgramCommand::SwapDatabases));
        assert!(!needs_one || forms.iter().any(|(form, _)| is_named(form)), "forms.txt lacks {}", spec.name);
    }
}

fn only_the_named_forms_cost_more_on_a_larger_value(usual: &mut Keys, large: &mut Keys) {
    let mut faults = Vec::new();
    for (form, reason) in forms() {
        let (is_refused, form) = (form.starts_with('!'), form.trim_start_matches('!'));
        for ((way, elements, small), (.., commands)) in
            trials(form, USUAL).into_iter().zip(trials(form, 100 * USUAL))
        {
            let may_grow = reason.is_some_and(|it| !it.starts_with("edited: ") || way == "after a change");
            if may_grow && way != "alone" {
                continue;
            }
            let (before, reply) = usual.cost(&small);
            if way == "alone" && reply.contains("\n-") != is_refused {
                faults.push(format!("{form}: {reply:?}"));
            }
            if !may_grow
                && let (after, _) = large.cost(&commands)
                && has_grown(before, after, elements)
            {
                faults.push(format!("{form}, {way}: {before:?} becomes {after:?}"));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

fn expired_fields_are_not_read(mut usual: Keys, mut large: Keys) {
    let draws = ["HRANDFIELD timed", "HRANDFIELD timed 3", "HRANDFIELD timed -3 WITHVALUES"];
    let others = ["HLEN timed", "HSCAN timed 0"];
    let listings = ["HGETALL timed", "HKEYS timed", "HVALS timed"];
    // First a fifth of the fields is live, and then ten of them are.
    for (keys, size) in [(&mut usual, USUAL), (&mut large, 100 * USUAL)] {
        keys.run(&[command("HPEXPIREAT timed 7000 FIELDS N {@}", 1, size / 5, size)]);
        keys.run(&[command("HPEXPIREAT timed 9000 FIELDS N {@}", 1, 10, size)]);
    }
    for (now, commands) in
        [(6500, [&draws[..], &others].concat()), (8000, [&draws[..], &others, &listings].concat())]
    {
        (usual.now, large.now) = (WallTime(now), WallTime(now));
        for command in commands {
            let ((before, _), (after, _)) = (usual.cost(&[command]), large.cost(&[command]));
            assert!(!has_grown(before, after, 1), "{command} at {now}: {before:?} becomes {after:?}");
        }
    }
    let sorted = |keys: &mut Keys| {
        let mut lines: Vec<_> = keys.run(&listings).lines().map(String::from).collect();
        lines.sort_unstable();
        lines
    };
    let mut live = Keys::default();
    live.run(&[command("HSET timed {@ #}", 1, 10, 0)]);
    assert!(sorted(&mut usual) == sorted(&mut live) && sorted(&mut large) == sorted(&mut live));
}

fn many_edits_are_not_assembled() {
    let (mut keys, part) = (Keys::default(), "x".repeat(1 << 20));
    keys.run(&[format!("SETRANGE string {} x", 16 * part.len())]);
    let (cost, _) = keys.cost(&[format!("SETRANGE string 9 {part}")]);
    assert!(cost.allocated_bytes < 4 * part.len(), "{cost:?}");
}

fn drawn_fields_are_live_and_equally_likely() {
    const LIVE: usize = 40;
    const MEAN: usize = 100;
    let mut keys = Keys::default();
    keys.run(&[
        command("HSET hash {# x}", 0, LIVE, 0),
        command("HSETEX hash PX 5 FIELDS N {# x}", LIVE, 200, 0),
    ]);
    keys.now = WallTime(5);
    for (command, fields) in [("HRANDFIELD hash", 1), ("HRANDFIELD hash 5", 5), ("HRANDFIELD hash -5", 5)] {
        keys.seed += 1;
        let replies = keys.run(&vec![command; LIVE * MEAN / fields]);
        let drawn: Vec<usize> = replies.lines().filter_map(|line| line.parse().ok()).collect();
        let repeats =
            drawn.chunks(fields).any(|it| (1..fields).any(|place| it[..place].contains(&it[place])));
        assert_eq!((drawn.len(), repeats), (LIVE * MEAN, command.contains('-')), "{command}");
        let mut counts = BTreeMap::<usize, usize>::new();
        drawn.iter().for_each(|field| *counts.entry(*field).or_default() += 1);
        let are_even = counts.values().all(|count| count.abs_diff(MEAN) < MEAN / 2);
        assert!(are_even && counts.keys().copied().eq(0..LIVE), "{command}: {counts:?}");
    }
}

fn commands_on_edited_strings_do_what_they_do_on_stored_ones() {
    const FORMS: &str = "SETBIT k ? 1;SETBIT k ? 0;SETRANGE k ? 12;SETRANGE k ? ;APPEND k 7;APPEND k ;GETBIT k ?;\
        GETRANGE k ? ?;GETRANGE k -? -?;STRLEN k;BITCOUNT k;BITCOUNT k ? -? BIT;BITPOS k 1 ?;BITPOS k 0 ? ?;GET k;\
        BITFIELD k SET i13 ? -? GET u63 ? INCRBY u9 ? ? SET u1 ? 0;BITFIELD k OVERFLOW FAIL INCRBY u2 ? 9;INCR k;\
        INCRBYFLOAT k 1;PEXPIRE k 9?;PTTL k;GETEX k;DIGEST k;SET k 1 IFEQ 1;SET k 1 NX GET;DELIFEQ k 17;\
        COPY k c REPLACE;RENAME c k;SWAPDB 0 1;OBJECT ENCODING k;MEMORY USAGE k;BITOP OR c k c";
    let forms: Vec<_> = FORMS.split(';').collect();
    for seed in 0..200 {
        let (mut random, mut apart) = (fastrand::Rng::with_seed(seed), Keys::default());
        let bytes = [1, 200, 200, 9000, 9000, 70_000][random.usize(..6)];
        apart.run(&[format!("SET k {}", "1".repeat(bytes))]);
        let mut together = apart.clone();
        let mut any_command = |_| {
            let mut command = forms[random.usize(..forms.len())].to_owned();
            while command.contains('?') {
                let bound = [9, 40, bytes + 9, 8 * bytes + 9][random.usize(..4)];
                command = command.replacen('?', &random.usize(1..bound).to_string(), 1);
            }
            command
        };
        let commands: Vec<_> = (0..12).map(&mut any_command).collect();
        let replies: String = commands.iter().map(|command| apart.run(&[command])).collect();
        assert!(together.run(&commands) == replies && together.equal(&apart), "seed {seed}: {commands:?}");
    }
}
