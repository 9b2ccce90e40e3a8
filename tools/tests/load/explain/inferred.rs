//! `--explain` on a server without a trace: causes are inferred from its statistics, and from the kernel's.

use std::time::Duration;

use annulus_tools::report::{Explanation, Report};
use annulus_tools::servers::{Servers, Setup, Software};
use rustix::process::Signal;
use support::harness::{Client, Reply, call, kill, wait_until};
use support::needs::Need;
use support::programs::spawn_piped;

use crate::load::keeping_going::run;
use crate::load::processes::load_command;

/// Explains a load during which `stall` is done to Valkey.
fn explained(stall: impl FnOnce(&Servers)) -> Explanation {
    explained_after(&[], "--connections 2", stall)
}

/// The same for a load with these options, after Valkey has run some commands in database 1.
fn explained_after(commands: &[&[&str]], load: &str, stall: impl FnOnce(&Servers)) -> Explanation {
    let setup = Setup::new(Software::Redis, "valkey-server", 1);
    let valkey = setup.with(&["--enable-debug-command", "yes"]).start().unwrap();
    let mut client = Client::connect(valkey.address(0));
    assert_eq!(call(&mut client, "SELECT 1"), Reply::ok());
    for words in commands {
        assert!(!matches!(client.call(words), Reply::Error(_)), "{words:?}");
    }
    let options =
        format!("--explain --duration 1h {load} --reply-timeout 60s --server-pid {}", valkey.pids()[0]);
    let child = spawn_piped(&mut load_command(&valkey.address(0).to_string(), &options));
    let writes = || valkey.ask(0, &["DBSIZE"]).unwrap().parse::<u64>().unwrap();
    wait_until("the load has begun", || writes() > 10);
    stall(&valkey);
    let before = writes();
    wait_until("the load goes on", || writes() > before + 10);
    kill(child.id(), Signal::INT);
    let report: Report = serde_json::from_slice(&child.wait_with_output().unwrap().stdout).unwrap();
    assert!(!valkey.ask(0, &["INFO", "commandstats"]).unwrap().contains("config|set"));
    report.measured.unwrap().explanation.unwrap()
}

#[test]
fn the_questions_that_a_server_refuses_are_named() {
    if !Need::Valkey.is_met() {
        return;
    }
    let options = ["--rename-command", "LATENCY", "HIDDEN"];
    let valkey = Setup::new(Software::Redis, "valkey-server", 1).with(&options).start().unwrap();
    valkey.ask(0, &["ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all", "-@admin"]).unwrap();
    let obstacles = |login: &str| {
        let (_, report, _) = run(&format!("redis://{login}{}", valkey.address(0)), "--explain --requests 50");
        report.measured.unwrap().explanation.unwrap().obstacles.join("\n")
    };
    let said = obstacles("app:secret@");
    for part in ["refused SLOWLOG", "NOPERM", "refused LATENCY", "from the times of INFO\n"] {
        assert!(said.contains(part), "{said}");
    }
    let said = obstacles("");
    assert!(
        said.contains("from the times of SLOWLOG, INFO\n") && !said.contains("refused SLOWLOG"),
        "{said}"
    );
    valkey.ask(0, &["CONFIG", "SET", "slowlog-log-slower-than", "-1"]).unwrap();
    assert!(obstacles("").contains("records nothing in SLOWLOG"));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_slow_log_names_a_command_and_its_client() {
    if !Need::Valkey.is_met() {
        return;
    }
    let Explanation { slowest, events, obstacles, .. } = explained(|valkey| {
        let client = &mut Client::connect(valkey.address(0));
        assert_eq!(
            ["CLIENT SETNAME hog", "DEBUG SLEEP 3"].map(|line| call(client, line)),
            [Reply::ok(), Reply::ok()]
        );
    });
    let held_by = slowest[0].held_by.as_ref().unwrap();
    assert!(held_by.is_inferred && slowest[0].blamed == "execution", "{slowest:#?}");
    assert_eq!((held_by.command.as_deref(), held_by.client_name.as_deref()), (Some("debug"), Some("hog")));
    assert!(events.iter().any(|event| event.text.contains("DEBUG")) && obstacles[0].contains("inferred"));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_kernel_tells_that_the_server_was_stopped() {
    if !Need::Valkey.is_met() {
        return;
    }
    let Explanation { slowest, .. } = explained(|valkey| {
        kill(valkey.pids()[0], Signal::STOP);
        // The stop that is to be explained.
        std::thread::sleep(Duration::from_secs(3));
        kill(valkey.pids()[0], Signal::CONT);
    });
    assert!(slowest[0].held_by.as_ref().is_some_and(|it| it.text.contains("was stopped")), "{slowest:#?}");
}

#[test]
// Its verdict depends on how busy the machine is.
#[ignore = "run it with .ci/deep explain"]
fn nine_of_the_ten_slowest_requests_name_a_fork_and_mass_expiry() {
    const LOAD: &str = "--connections 8 --rate 2000";
    const EXPIRING: &str = "for i = 1, 1000000 do redis.call('SET', i, 'v', 'PX', 1) end";
    let has = |valkey: &Servers, text| valkey.ask(0, &["INFO"]).unwrap().contains(text);
    // A fork takes long only if it copies the page tables of much memory.
    let forked = explained_after(&[&["DEBUG", "POPULATE", "1000000", "key", "4000"]], LOAD, |valkey| {
        valkey.ask(0, &["BGSAVE"]).unwrap();
        valkey.ask(0, &["BGSAVE", "CANCEL"]).unwrap();
    });
    let expired =
        explained_after(&[&["DEBUG", "SET-ACTIVE-EXPIRE", "0"], &["EVAL", EXPIRING, "0"]], LOAD, |valkey| {
            valkey.ask(0, &["DEBUG", "SET-ACTIVE-EXPIRE", "1"]).unwrap();
            wait_until("the keys have expired", || !has(valkey, "db1:"));
        });
    for (kind, Explanation { slowest, .. }) in [("fork", forked), ("expire-cycle", expired)] {
        let named = slowest.iter().filter(|it| it.held_by.as_ref().is_some_and(|it| it.kind == kind)).count();
        println!("{kind} on Valkey: named for {named} of {}", slowest.len());
        assert!(named > 0 && 10 * named >= 9 * slowest.len(), "{slowest:#?}");
    }
}
