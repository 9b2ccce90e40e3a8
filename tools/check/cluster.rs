//! A check of a cluster that runs already.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use annulus_tools::targets::resolve;
use serde_json::json;
use signal_hook::consts::{SIGINT, SIGTERM};

use crate::judge::{Judgement, Report};
use crate::load::Load;
use crate::options::ClusterOptions;
use crate::transactions;

pub(crate) fn check(options: &ClusterOptions) -> Result<Judgement, Box<dyn Error>> {
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&stop))?;
    }
    let (targets, login) = resolve(&options.target, &options.login)?;
    let run = format!("{:08x}:", fastrand::u32(..));
    let load =
        Load { targets, login, prefix: format!("{}{run}", options.prefix), options: options.load.clone() };
    if options.transactions {
        return check_transactions(&load, &stop, options.json);
    }
    let mut told = load.run(&stop);
    if told.done == 0 {
        return Err("no operation succeeded: look at `annulus cluster status`".into());
    }
    load.read_all(&mut told, Duration::from_secs(options.load.seconds + 3600));
    let left = load.clean(&told.history);
    let Report { judged, done, refused, unknown, longest_gap_ms: gap_ms } = Report::of(&told);
    if options.json {
        let value = json!({
            "judged": judged, "done": done, "refused": refused, "unknown": unknown,
            "longest_gap_ms": gap_ms, "keys_left": left,
        });
        println!("{}", serde_json::to_string_pretty(&value)?);
    } else {
        println!(
            "{done} operations done, {refused} refused, {unknown} of unknown outcome; longest time without one done: \
             {gap_ms} ms"
        );
        println!(
            "{} keys verified as linearizable, {} by the guarantees of quorums, {} undecided",
            judged.linearizable_keys, judged.quorum_keys, judged.undecided_keys
        );
        for violation in &judged.violations {
            println!("\n{violation}");
        }
        match judged.judgement {
            Judgement::Kept => println!("every guarantee held"),
            Judgement::Undecided => println!("every guarantee that could be verified held"),
            Judgement::Broken => println!("\nVIOLATED: the guarantees of {} keys", judged.violations.len()),
        }
        if left > 0 {
            println!("{left} keys below {} could not be removed", load.prefix);
        }
    }
    Ok(judged.judgement)
}

fn check_transactions(load: &Load, stop: &AtomicBool, json: bool) -> Result<Judgement, Box<dyn Error>> {
    transactions::try_out(load)?;
    let mut recording = transactions::run(load, stop);
    let (Report { judged, done, refused, unknown, longest_gap_ms }, figures) = recording.judge(&[]);
    let left = recording.clean();
    if json {
        let value = json!({
            "judged": judged, "done": done, "refused": refused, "unknown": unknown,
            "longest_gap_ms": longest_gap_ms, "transactions": figures, "keys_left": left,
        });
        println!("{}", serde_json::to_string_pretty(&value)?);
    } else {
        println!("{done} transactions done, {refused} refused, {unknown} of unknown outcome");
        println!("{figures}");
        for finding in judged.violations.iter().chain(&figures.doubts) {
            println!("\n{finding}\n");
        }
        println!("{}", judged.judgement);
        if left > 0 {
            println!("{left} keys below {} could not be removed", load.prefix);
        }
    }
    Ok(judged.judgement)
}
