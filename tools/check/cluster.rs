//! A check of a cluster that runs already.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use annulus_tools::targets::resolve;
use serde_json::json;
use signal_hook::consts::{SIGINT, SIGTERM};

use crate::judge::{Judgement, judge};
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
    let load = Load {
        targets: targets.iter().map(|target| target.address).collect(),
        login,
        prefix: format!("{}{run}", options.prefix),
        options: options.load.clone(),
    };
    if options.transactions {
        return check_transactions(&load, &stop, options.json);
    }
    let mut told = load.run(&stop);
    if told.done == 0 {
        return Err("no operation succeeded: look at `annulus cluster status`".into());
    }
    load.read_all(&mut told, Duration::from_secs(options.load.seconds + 3600));
    let left = load.clean(&told.history);
    let judged = judge(&told);
    let gap_ms = told.longest_gap.as_millis() as u64;
    if options.json {
        let value = json!({
            "judged": judged, "done": told.done, "refused": told.refused, "unknown": told.unknown,
            "longest_gap_ms": gap_ms, "keys_left": left,
        });
        println!("{}", serde_json::to_string_pretty(&value)?);
    } else {
        println!(
            "{} operations done, {} refused, {} of unknown outcome; longest time without one done: {gap_ms} ms",
            told.done, told.refused, told.unknown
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
    let report = recording.judge(&[]);
    let left = recording.clean();
    if json {
        let value = json!({
            "judged": report.judged, "done": report.done, "refused": report.refused, "unknown": report.unknown,
            "longest_gap_ms": report.longest_gap_ms, "transactions": report.figures, "keys_left": left,
        });
        println!("{}", serde_json::to_string_pretty(&value)?);
    } else {
        println!(
            "{} transactions done, {} refused, {} of unknown outcome",
            report.done, report.refused, report.unknown
        );
        println!("{}", report.figures);
        for finding in report.judged.violations.iter().chain(&report.figures.doubts) {
            println!("\n{finding}\n");
        }
        println!("{}", report.judged.judgement);
        if left > 0 {
            println!("{left} keys below {} could not be removed", load.prefix);
        }
    }
    Ok(report.judged.judgement)
}
