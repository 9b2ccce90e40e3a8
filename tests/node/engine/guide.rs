//! Runs the examples of Rust in the README and the engine's guide, and checks that these pages have the same text.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use annulus::{Change, Durability, Engine, EngineError, EngineEvent, WriteBatch};
use support::harness::{Client, Reply};
use support::scratch::Scratch;

use super::in_memory;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

#[test]
fn the_pages_show_the_code_that_runs_here() {
    // The tests keep their files in a temporary directory.
    let dense = |text: &str| String::from_iter(text.split_whitespace()).replace("(\"data\",", "(path,");
    let tested = dense(include_str!("guide.rs"));
    for page in [include_str!("../../../README.md"), include_str!("../../../docs/guide/engine.md")] {
        let examples = Vec::from_iter(page.split("```").filter_map(|part| part.strip_prefix("rust")));
        assert!(!examples.is_empty());
        for example in examples {
            assert!(tested.contains(&dense(example)), "{example}");
        }
    }
}

#[test]
#[expect(unused_qualifications, reason = "the text is that of the page")]
fn a_greeting_is_saved() -> Outcome {
    let directory = Scratch::unused();
    let path = directory.as_path();
    let engine = annulus::Engine::builder().directory(path, annulus::Durability::Always).open()?;
    engine.put("greeting", "hello")?;
    assert_eq!(engine.get("greeting")?.as_deref(), Some(&b"hello"[..]));
    Ok(())
}

#[test]
#[expect(unused_qualifications, reason = "the text is that of the page")]
fn a_cache_lends_a_value() -> Outcome {
    use annulus::{Engine, Eviction};

    let cache = Engine::builder().memory_limit(256 << 20).eviction(Eviction::All).open()?;
    cache.put_for("session:7", "ada", std::time::Duration::from_secs(60))?;
    let length = cache.read("session:7", |value| value.map(<[u8]>::len))?;
    assert_eq!(length, Some(3));
    Ok(())
}

#[test]
#[expect(unused_qualifications, reason = "the text is that of the page")]
fn a_whole_node_asks_for_its_password() -> Outcome {
    let directory = Scratch::unused();
    let path = directory.as_path();
    let node = annulus::EmbeddedNode::builder("127.0.0.1:0")
        .password("secret")
        .directory(path, annulus::Durability::Interval)
        .setting("idle-timeout", "5m")
        .start()?;
    println!("listening on {}", node.address());
    let mut client = Client::connect(node.address());
    assert!(client.call(&["GET", "key"]).error().starts_with("NOAUTH"));
    assert_eq!(client.call(&["AUTH", "secret"]), Reply::ok());
    Ok(())
}

#[test]
fn a_page_is_computed() -> Outcome {
    let cache = in_memory();
    let render = |number: u32| -> Outcome<String> { Ok(format!("page {number}")) };
    let page = cache.get_or_compute_for("page:7", Duration::from_secs(60), || render(7))?;
    assert_eq!(page, b"page 7");
    Ok(())
}

#[test]
fn a_task_computes_a_page() -> Outcome {
    let cache = in_memory();
    let fetch = async |number: u32| -> Outcome<String> { Ok(format!("page {number}")) };
    tokio::runtime::Builder::new_current_thread().build()?.block_on(async {
        let page = cache.get_or_compute_async("page:7", fetch(7)).await?;
        assert_eq!(page, b"page 7");
        Ok(())
    })
}

#[test]
fn a_job_moves_to_another_key() -> Outcome {
    let engine = in_memory();
    engine.put("waiting", "job")?;
    let start = || -> Outcome {
        while let Some(job) = engine.get("waiting")? {
            let mut batch = WriteBatch::new();
            batch.require("waiting", Some(&job)).remove("waiting").put("running", &job);
            match engine.apply(&batch) {
                Err(EngineError::Conflict) => continue,
                applied => return Ok(applied?),
            }
        }
        Err("no job waits".into())
    };
    start()?;
    assert_eq!(engine.get_many(&["waiting", "running"])?, [None, Some(b"job".into())]);
    Ok(())
}

#[test]
fn statistics_are_printed() -> Outcome {
    let cache = Engine::builder().latencies().open()?;
    cache.get("page:7")?;
    let statistics = cache.statistics().expect("the builder has asked for them");
    let p99 = statistics.latencies.get("read").map(|latencies| latencies.quantile(0.99));
    println!("{} misses, p99 {p99:?}", statistics.misses);
    assert_eq!(statistics.misses, 1);
    Ok(())
}

#[test]
fn a_listener_brings_no_statistics_with_it() -> Outcome {
    let cache = Engine::builder()
        .listener(|event| match event {
            EngineEvent::Evicted(key) => println!("evicted {}", key.escape_ascii()),
            EngineEvent::Expired(key) => println!("expired {}", key.escape_ascii()),
            EngineEvent::Dropped(count) => println!("{count} events are missing here"),
            _ => {}
        })
        .open()?;
    assert!(cache.statistics().is_none());
    Ok(())
}

#[test]
fn a_typed_value_comes_back() -> Outcome {
    let engine = in_memory();
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Session {
        user: String,
        visits: u32,
    }

    engine.put("session:7", serde_json::to_vec(&Session { user: "ada".into(), visits: 1 })?)?;
    let session: Option<Session> =
        engine.read("session:7", |bytes| bytes.map(serde_json::from_slice).transpose())??;
    assert!(session.is_some_and(|session| session.user == "ada" && session.visits == 1));
    Ok(())
}

#[test]
fn a_task_of_tokio_counts_a_visit() -> Outcome {
    let engine = Arc::new(in_memory());
    tokio::runtime::Builder::new_current_thread().build()?.block_on(async {
        let shared = Arc::clone(&engine);
        let visits = tokio::task::spawn_blocking(move || shared.increment("visits", 1)).await??;
        assert_eq!(visits, 1);
        Ok(())
    })
}

#[test]
fn a_session_is_saved_and_updated() -> Outcome {
    let directory = Scratch::unused();
    let path = directory.as_path();
    let sessions = Engine::builder().directory(path, Durability::Always).open()?;
    sessions.put_for("session:7", "ada", Duration::from_secs(60))?;
    sessions.update("session:7", |value| match value {
        Some(name) => Change::SetFor([name, b" lovelace"].concat(), Duration::from_secs(3600)),
        None => Change::Keep,
    })?;
    sessions.close()?;
    assert_eq!(super::open(path)?.get("session:7")?, Some(b"ada lovelace".into()));
    Ok(())
}
