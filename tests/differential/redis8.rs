//! The commands and options that Redis 8 has and Valkey lacks, compared with Redis 8.8 in every layout.

use support::needs::Need;

use crate::differential::descriptions::information;
use crate::differential::servers::{Connection, Reference, Server};
use crate::differential::tree::Tree;
use crate::differential::{readable, setting, words};

pub(crate) const NOT_IN_VALKEY: [&str; 3] = ["xackdel", "xdelex", "xnack"];

/// `|` parts the choices for a word, `#` is a small number, and `?` an option about references or none.
const SHAPES: &[&str] = &[
    "XADD s ? MAXLEN|MINID =| # 20-* f v",
    "XTRIM s|s|s|a|none MAXLEN|MINID =| # ?",
    "XTRIM s ACKED|DELREF MAXLEN|MINID ~ #",
    "XDELEX s|s|s|a|none ? IDS 2 # #",
    "XDELEX s IDS 1|1|0|2|x #|#|x ? ?",
    "XACKDEL s|s|s|a|none g|g|h|none ? IDS 3 # # #",
    "XACKDEL s g|none ? IDS 1|1|0|2|x #|#|x ?",
    "XNACK s|s|s|a|none g|h silent|FAIL|FATAL IDS 2 # # FORCE|",
    "XNACK s g FAIL|FAIL|x RETRYCOUNT #|#|-1|x IDS 1|1|0|2 #|#|x ||x",
    "XREADGROUP GROUP g|h c|d COUNT # STREAMS s >",
    "XACK s g|h # # # #",
    "XCLAIM s g d 0 # #",
    "XGROUP DESTROY s g|h|none",
    "SETRANGE a|b|c # x|Yz|0~1",
    "BITOP DIFF|diff1|ANDOR|ONE|AND|NOT a|bits a|b|none b|c| a|c|||s",
    "ZADD y|z #|inf #",
    "ZUNIONSTORE|ZINTERSTORE z 2 y z WEIGHTS #|inf #|-inf AGGREGATE COUNT",
    "ZUNION|ZINTER 3 y z y AGGREGATE count WITHSCORES",
];

const STATE: &str = "XRANGE s - +; XPENDING s g; XPENDING s g - + 99; XPENDING s h - + 99; MGET a bits; \
    ZRANGE z 0 -1 WITHSCORES";

/// Makes a new stream, and changes it and other keys at random.
fn round(random: &mut fastrand::Rng) -> Vec<Vec<Vec<u8>>> {
    let mut commands = vec![words("DEL s b")];
    commands.extend((1..10).map(|id| words(&format!("XADD s {id} f v"))));
    let groups = "XGROUP CREATE s g 2; XGROUP CREATE s h 6; XREADGROUP GROUP g c COUNT 5 STREAMS s >";
    commands.extend(groups.split(';').map(words));
    for _ in 0..12 {
        let shape = random.choice(SHAPES).unwrap().replace('?', "KEEPREF|DELREF|ACKED|acked|");
        let choose = |word: &str| {
            let chosen = random.choice(word.split('|').collect::<Vec<_>>()).unwrap();
            chosen.replace('#', &random.u8(..11).to_string()).into_bytes()
        };
        commands.push(shape.split(' ').map(choose).filter(|word| !word.is_empty()).collect());
    }
    commands.extend(STATE.split(';').map(words));
    commands
}

/// A reply without the idle times of pending entries.
fn timeless(command: &[Vec<u8>], reply: &[u8]) -> String {
    if command[0] != b"XPENDING" || command.len() == 3 || reply.starts_with(b"-") {
        return reply.escape_ascii().to_string();
    }
    let row = |row: &Tree| [0, 1, 3].map(|place| row.items[place].text.escape_ascii().to_string());
    format!("{:?}", Tree::of(reply).items.iter().map(row).collect::<Vec<_>>())
}

#[test]
fn replies_are_those_of_redis_8_in_every_layout() {
    if !Need::Redis8.is_met() {
        return;
    }
    let seed = setting("DIFFERENTIAL_SEED").unwrap_or_else(|| fastrand::u64(..));
    println!("DIFFERENTIAL_SEED={seed}");
    let random = &mut fastrand::Rng::with_seed(seed);
    for (start, rounds) in [(Server::annulus as fn() -> _, 1000), (Server::mirror, 50), (Server::cluster, 50)]
    {
        let servers = [Server::reference(Reference::Redis8), start()];
        let [there, here] = &mut servers.each_ref().map(|server| Connection::open(server, 2));
        for name in NOT_IN_VALKEY {
            assert_eq!(information(here, name), information(there, name));
            let flags = words(&format!("COMMAND GETKEYSANDFLAGS {name} s g FAIL IDS 1 1"));
            assert_eq!(here.ask(&flags), there.ask(&flags), "{name}");
        }
        for commands in (0..rounds).map(|_| round(random)) {
            let (actual, expected) = (here.ask_all(&commands), there.ask_all(&commands));
            for (place, command) in commands.iter().enumerate() {
                let so_far =
                    || commands[..=place].iter().map(|it| readable(it)).collect::<Vec<_>>().join("; ");
                assert_eq!(
                    timeless(command, &actual[place]),
                    timeless(command, &expected[place]),
                    "{}",
                    so_far()
                );
            }
        }
    }
}
