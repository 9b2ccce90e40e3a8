//! What is left of a run: comparisons, pages, logs.

use base64::prelude::{BASE64_STANDARD, Engine};
use support::programs::command_of;
use support::scratch::Scratch;

use crate::load::processes::{Baseline, complaint, load, report};

#[test]
fn results_are_compared_and_drawn() {
    let baseline = Baseline::start();
    let folder = Scratch::new();
    let path = |name: &str| folder.join(name).to_str().unwrap().to_owned();
    for (name, label, connections) in [("a1", "a", "2"), ("a2", "a", "2"), ("b1", "b", "2"), ("c1", "c", "3")]
    {
        let line = format!("--label {label} --connections {connections} --requests 2000 --keys 100");
        let mut command = command_of("annulus-load", &line);
        let output = command.args(["--target", &baseline.address, "--json", &path(name)]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    let compare =
        |arguments: &[String]| command_of("annulus-load", "compare").args(arguments).output().unwrap();
    let html = path("page.html");
    let output = compare(&[path("a1"), path("a2"), path("b1"), "--html".into(), html.clone()]);
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).contains("undecided: repeat each 4 times"));
    assert!(std::fs::read_to_string(&html).unwrap().contains("<svg"));
    assert!(compare(&[path("a1"), "--baseline".into(), path("b1")]).status.success());
    assert!(complaint(&compare(&[path("a1"), "--baseline".into(), path("missing")])).contains("cannot read"));
    let other = complaint(&compare(&[path("a1"), path("c1")]));
    assert!(other.contains("number of connections") && other.contains("--force"), "{other}");
    std::fs::write(path("broken"), "{\"load\": ").unwrap();
    assert!(complaint(&compare(&[path("broken")])).contains("is no result"));
    assert!(complaint(&compare(&[path("missing")])).contains("cannot read"));
}

#[test]
fn a_log_has_the_latencies_of_every_interval_by_operation() {
    use hdrhistogram::serialization::interval_log::{IntervalLogIterator, LogEntry};
    use hdrhistogram::{Histogram, serialization::Deserializer};
    let baseline = Baseline::start();
    let path = Scratch::unused();
    let output = load(
        &baseline.address,
        &["--duration", "500ms", "--keys", "100", "--hdr-log", path.to_str().unwrap(), "--interval", "50ms"],
    );
    assert!(output.status.success(), "{output:?}");
    let bytes = std::fs::read(&path).unwrap();
    let mut counts = [0, 0, 0];
    let mut intervals = 0;
    for entry in IntervalLogIterator::new(&bytes) {
        let LogEntry::Interval(interval) = entry.expect("the log can be read") else { continue };
        let encoded = BASE64_STANDARD.decode(interval.encoded_histogram()).unwrap();
        let histogram: Histogram<u64> = Deserializer::new().deserialize(&mut &encoded[..]).unwrap();
        let place = [Some("get"), Some("set"), None]
            .iter()
            .position(|name| *name == interval.tag().map(|tag| tag.as_str()));
        counts[place.expect("a tag names the operation")] += histogram.len();
        intervals += 1;
    }
    // Thirty, if the machine lets every interval end in time.
    assert!(intervals >= 10, "{intervals}");
    let measured = &report(&output)["measured"];
    let [gets, sets] = [0, 1].map(|place| measured["by_operation"][place]["operations"].as_u64().unwrap());
    assert_eq!(counts, [gets, sets, gets + sets]);
    let slices = measured["series"].as_array().unwrap().len();
    assert!((5..=10).contains(&slices), "{slices}");
}

#[test]
fn a_file_that_cannot_be_written_is_found_out_before_the_run() {
    let baseline = Baseline::start();
    let common = ["--target", &baseline.address, "--requests", "100", "--keys", "10"];
    for option in ["--html", "--json", "--hdr-log"] {
        let output =
            command_of("annulus-load", option).arg("/nonexistent/file").args(common).output().unwrap();
        assert!(complaint(&output).contains("cannot write /nonexistent/file"), "{output:?}");
        assert_eq!(output.status.code(), Some(1));
        assert!(output.stdout.is_empty(), "{output:?}");
    }
}
