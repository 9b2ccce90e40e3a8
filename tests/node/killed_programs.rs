//! A kill that is answered with OK ends its program, which has then changed nothing, whenever the kill arrives.

use std::thread;

use support::harness::{Client, Process, Reply, call, request, wait_until};

use crate::node::programs::transaction;

#[test]
fn a_kill_is_not_lost_while_a_function_moves_to_a_helper() {
    const LIBRARY: &str = "#!lua name=filler\nredis.register_function('fill', function() \
        for i = 1, 3000 do redis.call('set', 'key' .. i, 1) end while true do end end)";
    let process = Process::start(&["--workers", "2", "--program-time-max", "20000"]);
    let [mut caller, mut killer] = [(); 2].map(|()| Client::connect(process.address));
    assert_eq!(caller.call(&["FUNCTION", "LOAD", LIBRARY]), Reply::bulk("filler"));
    for kill in ["FUNCTION KILL", "SCRIPT KILL"].repeat(10) {
        caller.send(&request(&["FCALL", "fill", "0"]));
        wait_until("it is killed", || (0..100).any(|_| call(&mut killer, kill) == Reply::ok()));
        let error = caller.reply().error();
        assert!(error.starts_with("ERR Script killed"), "{kill}: {error}");
        assert_eq!(call(&mut killer, "DBSIZE"), Reply::Integer(0));
    }
}

#[test]
fn a_kill_that_races_the_end_of_a_program_says_ok_exactly_if_nothing_is_stored() {
    let process = Process::start(&["--workers", "2"]);
    let [mut caller, mut killer] = [(); 2].map(|()| Client::connect(process.address));
    // The script becomes killable just before its end, and the commands behind it look for no kill.
    for turns in (0..20).map(|round| 1_000 << (round / 2)) {
        let script = format!("EVAL for\ti=1,{turns}\tdo\tend 0");
        let lines: Vec<&str> = [script.as_str()].into_iter().chain(["INCR count"; 3000]).collect();
        let (is_killed, reply) = thread::scope(|scope| {
            let running = scope.spawn(|| transaction(&mut caller, &lines));
            let mut is_killed = false;
            while !running.is_finished() {
                is_killed |= call(&mut killer, "SCRIPT KILL") == Reply::ok();
            }
            (is_killed, running.join().unwrap())
        });
        assert_eq!(matches!(reply, Reply::Error(_)), is_killed, "{turns} turns");
        assert_eq!(call(&mut killer, "DEL count").number(), i64::from(!is_killed), "{turns} turns");
    }
}
