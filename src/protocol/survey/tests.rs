//! Tests of what follows from a survey.

use serde_json::json;

use super::health::kinds;
use crate::message::description::survey::{DiskReport, NodeReport, Survey, Usage};
use crate::message::description::{FollowerDescription, MemberDescription, MirrorDescription, RingPlan};

/// A healthy cluster of `count` nodes and so many replicas of each key.
fn survey(count: u16, replicas: u8) -> Survey {
    let node = |number: u16| {
        json!({
            "name": format!("n{number}"), "number": number, "token_owner": number, "zone": "", "virtual_nodes": 64,
            "state": "active", "liveness": "alive", "votes": true, "incarnation": number, "peers": "127.0.0.1:1",
            "clients": "127.0.0.1:2", "links": 1,
        })
    };
    let cluster = json!({
        "id": "", "hash_seed": "7", "reported_by": "n1", "leader": "n1", "term": 1, "leader_known_for_ms": 1,
        "epoch": 7, "open": true, "voters_changing": false, "losses": 0, "replicas": replicas,
        "settings": {
            "replication_factor": replicas, "drift_max_ms": 1, "operation_timeout_ms": 1, "value_bytes_max": 1,
            "durability": "none", "default_level": "Quorum", "redis_mode": "cluster", "notify_keyspace_events": "",
        },
        "nodes": (1..=count).map(node).collect::<Vec<_>>(),
    });
    let report = |number: u16| {
        let state = "active".into();
        let memory_bytes = Usage { used: 600, max: 1000 };
        let report =
            NodeReport { state, incarnation: number.into(), epoch: 7, memory_bytes, ..NodeReport::default() };
        (format!("n{number}"), report)
    };
    let cluster = serde_json::from_value(cluster).expect("it is a whole description");
    Survey {
        cluster,
        reports: (1..=count).map(report).collect(),
        members: [].into(),
        culprits: [].into(),
        asked_all: true,
    }
}

fn report<'s>(survey: &'s mut Survey, name: &str) -> &'s mut NodeReport {
    survey.reports.get_mut(name).expect("it has answered")
}

fn problems(survey: &Survey) -> Vec<&'static str> {
    survey.health().problems.iter().map(|problem| problem.kind.problem).collect()
}

#[test]
fn no_node_may_stop_while_another_of_its_keys_is_missing_in_any_way() {
    let troubles: [fn(&mut Survey); 8] = [
        |survey| _ = survey.reports.remove("n2"),
        |survey| report(survey, "n2").state = "starting".into(),
        |survey| report(survey, "n2").state = "stopping".into(),
        |survey| report(survey, "n2").incarnation += 10,
        |survey| report(survey, "n3").misses = vec!["n2".into()],
        |survey| report(survey, "n2").disk = Some(DiskReport { full: true, ..DiskReport::default() }),
        |survey| survey.cluster.nodes[1].state = "recovering".into(),
        |survey| survey.cluster.nodes[1].liveness = "suspected".into(),
    ];
    let n1 = ["n1".to_owned()];
    assert_eq!(survey(3, 3).objections_to_stop(&n1), [""; 0]);
    for (number, trouble) in troubles.into_iter().enumerate() {
        let mut three = survey(3, 3);
        let mut five = survey(5, 5);
        trouble(&mut three);
        trouble(&mut five);
        assert!(three.objections_to_stop(&n1).iter().any(|it| it.contains("n2")), "trouble {number}");
        assert_ne!(three.health().verdict, "healthy", "trouble {number}");
        assert_eq!(five.objections_to_stop(&n1), [""; 0], "three of five replicas are left: {number}");
    }
    assert!(!survey(3, 2).objections_to_stop(&n1).is_empty(), "one of two replicas is no majority");
    assert!(!survey(5, 3).objections_to_stop(&["n1".into(), "n2".into()]).is_empty());
}

#[test]
fn the_advice_for_keys_without_a_quorum_fits_the_states_of_their_replicas() {
    let advice = |survey: &Survey| survey.health().problems[0].kind.advice;
    let mut survey = survey(3, 3);
    survey.cluster.nodes[..2].iter_mut().for_each(|node| node.state = "recovering".into());
    assert!(advice(&survey).contains("restart it with --accept-loss"), "{}", advice(&survey));
    survey.reports.remove("n3");
    assert!(advice(&survey).contains("cluster recover --accept-loss"), "{}", advice(&survey));
    survey.reports.remove("n2");
    survey.cluster.nodes[0].state = "active".into();
    assert!(advice(&survey).contains("are missing: start these nodes"), "{}", advice(&survey));
}

#[test]
fn a_node_that_has_missed_many_writes_is_waited_for() {
    let mut survey = survey(3, 3);
    for (cells, found) in [(5, &[][..]), (50_000, &["node_behind"])] {
        report(&mut survey, "n1").rounds.behind.insert("n3".into(), cells);
        assert_eq!((problems(&survey).as_slice(), survey.unsettled(&[]).len()), (found, found.len()));
    }
}

#[test]
fn a_full_cache_is_healthy_and_a_full_store_is_not() {
    let mut survey = survey(3, 3);
    assert_eq!(problems(&survey), [""; 0]);
    report(&mut survey, "n2").memory_bytes.used = 920;
    assert_eq!((problems(&survey), survey.health().verdict), (vec!["memory_near_limit"], "degraded"));
    report(&mut survey, "n2").memory_bytes.used = 990;
    assert_eq!((problems(&survey), survey.health().verdict), (vec!["memory_full"], "failing"));
    report(&mut survey, "n2").memory_policy = "volatile".into();
    assert_eq!(problems(&survey), ["memory_full"], "no key has an expiry time");
    report(&mut survey, "n2").memory_policy = "allkeys".into();
    assert_eq!(problems(&survey), [""; 0]);
}

#[test]
fn a_change_needs_room_in_memory_and_on_the_disk() {
    let plan = |share: f64| RingPlan {
        replicas_before: 3,
        replicas_after: 3,
        receives: [("n1".to_owned(), share)].into(),
        waits_for: Vec::new(),
        unavailable: 0.0,
    };
    // Four nodes hold three replicas of 800 bytes.
    let mut survey = survey(4, 3);
    assert_eq!(survey.lack_of_room(&plan(0.25)), None);
    assert!(
        survey.lack_of_room(&plan(0.5)).is_some_and(|lack| lack.contains("n1 would need 100% of its memory"))
    );
    report(&mut survey, "n1").memory_policy = "allkeys".into();
    assert_eq!(survey.lack_of_room(&plan(0.5)), None);
    report(&mut survey, "n1").disk = Some(DiskReport { free_bytes: 500, ..DiskReport::default() });
    assert!(survey.lack_of_room(&plan(0.5)).is_some_and(|lack| lack.contains("of its disk")));
}

#[test]
fn the_reference_lists_every_kind_of_problem() {
    let page = include_str!("../../../docs/reference/metrics.md");
    for kind in kinds() {
        let row = format!("| `{}` | {} |", kind.problem, <&str>::from(kind.severity));
        assert!(page.contains(&row), "docs/reference/metrics.md lacks {row}");
    }
}

/// A healthy mirror of `count` members, whose primary is `n1`.
fn mirror(count: u16) -> Survey {
    let mut survey = survey(count, 3);
    let members: Vec<String> = survey.reports.keys().cloned().collect();
    let whole =
        MemberDescription { is_ready: true, standing: "whole".into(), ..MemberDescription::default() };
    let follower = |name: &String| FollowerDescription {
        name: name.clone(),
        standing: "whole".into(),
        position: 1,
        ..Default::default()
    };
    survey.members = members.iter().map(|name| (name.clone(), whole.clone())).collect();
    let followers = members[1..].iter().map(follower).collect();
    *member(&mut survey, "n1") = MemberDescription { is_primary: true, followers, ..whole };
    survey.cluster.replicas = count as u8;
    survey.cluster.nodes.iter_mut().for_each(|node| node.links = 0);
    survey.cluster.mirror =
        Some(MirrorDescription { primary: Some("n1".into()), members, ..Default::default() });
    survey
}

fn member<'s>(survey: &'s mut Survey, name: &str) -> &'s mut MemberDescription {
    survey.members.get_mut(name).expect("it has answered")
}

#[test]
fn no_member_of_three_may_stop_while_another_is_out_of_step_in_any_way() {
    type Trouble = (&'static str, fn(&mut Survey));
    let troubles: [Trouble; 10] = [
        ("worker_stuck", |survey| report(survey, "n2").state = super::STUCK.into()),
        ("disk_hanging", |survey| report(survey, "n2").state = super::STALLED.into()),
        ("node_unreachable", |survey| _ = (survey.reports.remove("n2"), survey.members.remove("n2"))),
        ("node_not_serving", |survey| report(survey, "n2").state = "stopping".into()),
        ("follower_not_whole", |survey| member(survey, "n2").standing = "forgetful".into()),
        ("follower_lagging", |survey| member(survey, "n2").is_ready = false),
        ("follower_lagging", |survey| _ = member(survey, "n1").followers.remove(0)),
        ("follower_lagging", |survey| member(survey, "n1").followers[0].position = 0),
        ("follower_lagging", |survey| member(survey, "n1").followers[0].lag_ms = 2000),
        ("follower_lagging", |survey| member(survey, "n1").followers[0].lag_bytes = 1 << 30),
    ];
    let n1 = ["n1".to_owned()];
    for healthy in [mirror(3), mirror(5)] {
        assert_eq!(problems(&healthy), [""; 0]);
        assert_eq!([healthy.unsettled(&[]), healthy.objections_to_stop(&n1)].concat(), [""; 0]);
    }
    for (problem, trouble) in troubles {
        let mut three = mirror(3);
        let mut five = mirror(5);
        trouble(&mut three);
        trouble(&mut five);
        assert_eq!(problems(&three), [problem]);
        assert!(three.objections_to_stop(&n1).iter().any(|it| it.contains("n2")), "{problem}");
        assert!(three.unsettled(&[]).iter().any(|it| it.contains("n2")), "{problem}");
        assert_eq!(three.objections_to_stop(&["n2".into()]), [""; 0], "{problem}");
        assert_eq!(five.objections_to_stop(&n1), [""; 0], "{problem}");
    }
    assert!(!mirror(1).objections_to_stop(&n1).is_empty());
}

#[test]
fn a_mirror_fails_without_a_primary_and_warns_of_even_members_and_differences() {
    assert_eq!(problems(&mirror(4)), ["members_even"]);
    let mut survey = mirror(3);
    member(&mut survey, "n3").differences = 1;
    assert_eq!(problems(&survey), ["follower_differed"]);
    member(&mut survey, "n1").is_primary = false;
    assert_eq!((problems(&survey)[0], survey.health().verdict), ("no_primary", "failing"));
    assert!(!survey.objections_to_stop(&["n3".into()]).is_empty());
}

#[test]
fn a_member_that_is_cut_off_speaks_for_itself_and_of_no_leader() {
    let mut survey = mirror(3);
    survey.cluster.reported_by = "n2".into();
    survey.cluster.leader = None;
    survey.reports.retain(|name, _| name == "n2");
    survey.members.retain(|name, _| name == "n2");
    assert_eq!(problems(&survey)[..2], ["no_primary", "no_leader"]);
    let found = survey.health().problems;
    assert_eq!(found[0].summary, "n2 reaches no primary");
    assert!(found.iter().all(|it| !it.summary.contains("leader") && !it.kind.advice.contains("leader")));
}
