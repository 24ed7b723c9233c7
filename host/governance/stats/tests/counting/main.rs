//! The totals and the list of calls, compared with a plain count of a real audit log.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "tests fail by panicking"
)]

mod world;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::sync::atomic::Ordering::Relaxed;

use kgents_audit::timestamp;
use kgents_compliance::{Report, Settings, Trails};
use kgents_engine::{Agents, ArtifactFiles, Engine, EngineConfig};
use kgents_stats::{Error, Figures, Stats, Viewer};
use kgents_types::admin::queries::{CallQuery, StatsQuery};
use world::{AGENTS, Call, MINUTE_MS, START_MS, SUBJECT, USERS, World, groups, svid};

/// The built decider, which a report needs.
static DECIDER: LazyLock<Agents> = LazyLock::new(|| {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let target = std::env::var_os("CARGO_TARGET_DIR");
    let target = target.map_or_else(|| workspace.join("target"), PathBuf::from);
    let files = ArtifactFiles::read(&target.join("components"), "agents").unwrap();
    let engine = Engine::new(EngineConfig::default()).unwrap();
    Agents::load(&engine, &files.artifact()).unwrap()
});

const DAY_MS: u64 = 24 * 60 * MINUTE_MS;
const DIMENSIONS: [&str; 6] = ["caller", "user", "group", "agent", "tool", "model"];

fn viewer(own: Option<&str>) -> Viewer {
    Viewer {
        own_only: own.map(|name| svid("users", name)),
        trust_domain: "mesh.local".into(),
        caller_filter: Box::new(|name| kgents_compliance::CallerFilter::new(name, &[])),
        currency: "EUR".into(),
    }
}

fn parameters(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    let all = [("since", "2025-11-30")].iter().chain(pairs);
    all.map(|(name, value)| ((*name).into(), (*value).into()))
        .collect()
}

fn stats(world: &World, pairs: &[(&str, &str)], own: Option<&str>) -> Result<Stats, Error> {
    let query = StatsQuery::parse(&parameters(pairs)).unwrap();
    loop {
        let stats = world.counter.stats(&query, &viewer(own), world.now_ms)?;
        if stats.complete {
            return Ok(stats);
        }
    }
}

/// The events of all pages.
fn listed(world: &World, pairs: &[(&str, &str)], own: Option<&str>) -> Vec<String> {
    let mut query = CallQuery::parse(&parameters(pairs)).unwrap();
    let mut events = Vec::new();
    loop {
        let page = world
            .counter
            .calls(&query, &viewer(own), world.now_ms)
            .unwrap();
        events.extend(page.calls.into_iter().map(|call| call.event));
        query.before = page.older;
        if page.older.is_none() {
            return events;
        }
    }
}

fn sums(it: &Figures) -> [u64; 6] {
    let micros = (it.cost * 1e6).round() as u64;
    [
        it.calls,
        it.failures,
        it.denials,
        it.agent_tokens,
        it.model_tokens,
        micros,
    ]
}

fn count<'a>(calls: impl IntoIterator<Item = &'a Call>) -> [u64; 6] {
    calls.into_iter().fold([0; 6], |sum, call| {
        let [failed, denied] = ["FAILED", "DENIED"].map(|it| u64::from(call.outcome == it));
        let [agent, model] = [call.agent, call.model].map(|it| it.map_or(0, |_| call.tokens));
        let one = [1, failed, denied, agent, model, call.cost_micros];
        std::array::from_fn(|index| sum[index] + one[index])
    })
}

/// A call's names in one dimension. Callers are named by their SPIFFE ID.
fn names(call: &Call, dimension: &str) -> Vec<String> {
    let name = match dimension {
        "caller" if call.is_delegated => return vec![svid("agents", call.caller)],
        "caller" | "user" => return vec![svid("users", call.user)],
        "group" if groups(call.user).is_empty() => Some("(none)"),
        "group" => return groups(call.user),
        "agent" => call.agent,
        "tool" => call.tool,
        _ => call.model,
    };
    name.into_iter().map(str::to_owned).collect()
}

fn check_a_random_question(world: &mut World) {
    let rng = &mut world.rng;
    let [since_ms, until_ms] = [(); 2].map(|()| rng.u64(START_MS - MINUTE_MS..world.now_ms));
    let (since_ms, until_ms) = (since_ms.min(until_ms), since_ms.max(until_ms) + 1);
    let by = rng.choice(DIMENSIONS).unwrap();
    let since = timestamp(since_ms);
    let until = timestamp(until_ms);
    let filters = [
        ("user", svid("users", rng.choice(USERS).unwrap())),
        ("agent", rng.choice(AGENTS).unwrap().to_owned()),
        ("group", "sales".to_owned()),
        ("model", "large".to_owned()),
    ];
    let filter = filters.get(rng.usize(..8)).filter(|(name, _)| *name != by);
    let mut pairs = vec![("since", since.as_str()), ("until", &until)];
    pairs.extend(filter.map(|(name, value)| (*name, value.as_str())));
    let passes =
        |call: &&Call| filter.is_none_or(|(name, value)| names(call, name).contains(value));
    let extra = [
        ("by", by),
        ("limit", "300"),
        ("series", "true"),
        ("step", "6h"),
    ];
    let found = stats(world, &[&pairs[..], &extra].concat(), None).unwrap();

    let resolution_ms = |at_ms| {
        MINUTE_MS
            * if at_ms + DAY_MS >= world.now_ms {
                1
            } else {
                15
            }
    };
    assert!(
        since_ms - found.since_ms < resolution_ms(since_ms),
        "{pairs:?}"
    );
    assert!(
        until_ms - found.until_ms < resolution_ms(until_ms),
        "{pairs:?}"
    );
    let mut expected = BTreeMap::<String, Vec<&Call>>::new();
    let calls = world.calls.iter().filter(passes);
    let calls = calls.filter(|call| (found.since_ms..found.until_ms).contains(&call.at_ms));
    let calls: Vec<_> = calls.filter(|call| !names(call, by).is_empty()).collect();
    for (call, name) in calls
        .iter()
        .flat_map(|it| names(it, by).into_iter().map(move |name| (it, name)))
    {
        expected.entry(name).or_default().push(call);
    }
    let steps = |calls: &[&Call]| {
        let mut steps = vec![0; found.steps_ms.len()];
        for call in calls {
            steps[found
                .steps_ms
                .iter()
                .rposition(|start| *start <= call.at_ms)
                .unwrap()] += 1;
        }
        steps
    };
    assert_eq!(
        sums(&found.total),
        count(calls.clone()),
        "{pairs:?} by {by}"
    );
    assert_eq!(found.series.calls, steps(&calls));
    assert_eq!(found.rows.len(), expected.len(), "{pairs:?} by {by}");
    for row in &found.rows {
        let it = &row.labels;
        let labels = [
            &it.caller_id,
            &it.user_id,
            &it.group,
            &it.agent,
            &it.tool,
            &it.model,
        ];
        let calls = &expected[labels.into_iter().flatten().next().unwrap()];
        assert_eq!(sums(&row.figures), count(calls.clone()), "{it:?}");
        assert_eq!(row.series.as_ref().unwrap().calls, steps(calls));
    }

    let outcome = world.rng.choice(["FAILED", "DENIED", "ALLOWED"]).unwrap();
    let calls = world.calls.iter().rev().filter(passes);
    let calls =
        calls.filter(|it| (since_ms..until_ms).contains(&it.at_ms) && it.outcome == outcome);
    pairs.extend([("outcome", outcome), ("limit", "40")]);
    let mut events = listed(world, &pairs, None);
    let mut expected = Vec::from_iter(calls.map(|call| call.event.clone()));
    [&mut events, &mut expected]
        .into_iter()
        .for_each(|all| all.sort());
    assert_eq!(events, expected, "{pairs:?}");
}

fn check_against_the_report(world: &mut World) {
    let zone = world
        .rng
        .choice(["UTC", "Asia/Kathmandu", "America/St_Johns"])
        .unwrap();
    let settings = Settings {
        start: "2025-12-01".into(),
        end: "2025-12-02".into(),
        time_zone: zone.into(),
        residency: "eu".into(),
    };
    let pairs = [
        ("since", "2025-12-01"),
        ("until", "2025-12-02"),
        ("tz", zone),
        ("by", "user"),
    ];
    let found = stats(world, &pairs, None).unwrap();
    world::block_on(world.log.close()).unwrap();
    let trails = Trails::open(&[world.folder.path().into()], None).unwrap();
    let report =
        serde_json::to_value(Report::compute(&trails, settings, &DECIDER).unwrap()).unwrap();
    let reported = report["spending"]["by_original_caller"].as_array().unwrap();
    assert_eq!(found.rows.len(), reported.len());
    for row in found.rows {
        let is_same =
            |it: &&serde_json::Value| it["caller"].as_str() == row.labels.user_id.as_deref();
        let line = reported.iter().find(is_same).unwrap();
        let [calls, _, denials, rest @ ..] = sums(&row.figures);
        assert_eq!(line["calls"], calls - denials);
        assert_eq!(
            ["agent_tokens", "model_tokens", "cost_micros"].map(|it| line[it].as_u64().unwrap()),
            rest
        );
    }
}

#[test]
fn totals_equal_a_count_of_the_trail_and_the_report_for_any_traffic_range_and_restart() {
    for seed in 0..6 {
        println!("seed {seed}");
        let mut world = World::new(seed);
        for _ in 0..40 {
            let count = world.rng.usize(1..40);
            let is_followed = world.rng.bool();
            world.traffic(count, is_followed);
            match world.rng.u8(..10) {
                0 => world.restart(),
                1 => {
                    world.store.writes_left.store(world.rng.i64(0..4), Relaxed);
                    world.save();
                    world.restart();
                }
                2 | 3 => world.save(),
                4 | 5 => world.now_ms += world.rng.u64(..DAY_MS),
                6 if world.rng.u8(..3) == 0 => world.counter.rebuild().unwrap(),
                _ => check_a_random_question(&mut world),
            }
        }
        assert_eq!(
            sums(&stats(&world, &[], None).unwrap().total),
            count(&world.calls)
        );
        check_against_the_report(&mut world);
    }
}

/// Four days of traffic, saved.
fn saved_world(seed: u64) -> World {
    let mut world = World::new(seed);
    for _ in 0..4 {
        world.traffic(100, false);
        world.now_ms += DAY_MS;
    }
    world.ship();
    world.save();
    world
}

#[test]
fn a_member_sees_only_her_requests_and_not_what_is_behind_her_agents() {
    let world = saved_world(1);
    // An agent has this name too.
    let hers = || world.calls.iter().filter(|call| call.user == "planner");
    let found = stats(
        &world,
        &[("by", "caller,agent,tool,model")],
        Some("planner"),
    )
    .unwrap();
    assert!(found.own_only && sums(&found.total) == count(hers()));
    let hidden = found
        .rows
        .iter()
        .filter(|it| it.labels.caller.as_deref() != Some("planner"));
    let names = hidden.flat_map(|it| {
        [
            &it.labels.caller,
            &it.labels.agent,
            &it.labels.tool,
            &it.labels.model,
        ]
    });
    assert_eq!(Vec::from_iter(names.flatten()), ["(on your behalf)"; 4]);
    let direct = hers().filter(|call| !call.is_delegated && call.agent == Some("hr"));
    let found = stats(&world, &[("agent", "hr")], Some("planner")).unwrap();
    assert_eq!(sums(&found.total), count(direct.clone()));
    let pairs = [("agent", "hr"), ("limit", "500")];
    assert_eq!(
        listed(&world, &pairs, Some("planner")).len(),
        direct.count()
    );
    let of_ada = [("user", "ada")];
    assert_eq!(
        stats(&world, &of_ada, Some("planner")).unwrap().total.calls,
        0
    );
    assert!(listed(&world, &of_ada, Some("planner")).is_empty());
}

#[test]
fn a_user_is_found_by_her_email_address_and_a_relayed_call_is_listed_once() {
    let world = saved_world(2);
    let his = world.calls.iter().filter(|call| call.user == USERS[1]);
    let events = listed(
        &world,
        &[("user", "Bob@Example.com"), ("limit", "500")],
        None,
    );
    let mut expected = Vec::from_iter(his.map(|call| &call.event));
    expected.retain(|event| !events.contains(event));
    assert!(expected.is_empty() && !events.iter().any(|it| it.ends_with("-at-sidecar")));
}

#[test]
fn a_relayed_call_is_on_one_page_whatever_the_size_of_pages() {
    let world = saved_world(3);
    let on_one_page = listed(&world, &[("user", "ada"), ("limit", "500")], None);
    for limit in ["1", "7"] {
        let pairs = [("user", "ada"), ("limit", limit)];
        assert_eq!(listed(&world, &pairs, None), on_one_page, "{limit}");
    }
}

#[test]
fn a_relayed_call_that_waited_for_approval_is_listed_once() {
    let mut world = World::new(4);
    let call = Call {
        event: String::new(),
        at_ms: world.now_ms,
        caller: "ada",
        user: "ada",
        is_delegated: false,
        agent: Some("hr"),
        tool: None,
        model: None,
        outcome: "ALLOWED",
        tokens: 0,
        cost_micros: 0,
    };
    let names = ["approved", "wait", "at-sidecar", "next"];
    let mut events = names.map(|name| {
        let mut event = world::event_of(&call, 1);
        event["metadata"]["name"] = name.into();
        event
    });
    events[1]["spec"]["action"]["type"] = "HOLD_CALL".into();
    events[1]["metadata"]["callerEvent"] = "at-sidecar".into();
    events[2]["metadata"]["recordedBy"] = "sidecar".into();
    events.into_iter().for_each(|event| world.append(event));
    world.ship();
    world.now_ms += 1000;
    world.save();
    assert_eq!(listed(&world, &[], None), ["next", "approved"]);
}

#[test]
fn stored_days_hold_no_data_subject_and_are_counted_again_if_damaged_or_of_another_trail() {
    let mut world = saved_world(3);
    let documents = world.documents();
    let all = count(&world.calls);
    let stored = documents.read_all().unwrap();
    assert_eq!(stored.len(), 5);
    for (name, bytes) in &stored {
        assert!(!String::from_utf8_lossy(bytes).contains(SUBJECT));
        let mut changed = bytes.clone();
        changed[bytes.len() / 2] ^= 1;
        for damaged in [Some(changed), None] {
            match damaged {
                Some(bytes) => documents.write(name, &bytes).unwrap(),
                None => assert!(documents.remove(name).unwrap()),
            }
            world.restart();
            let found = stats(&world, &[], None).or_else(|_| stats(&world, &[], None));
            assert_eq!(sums(&found.unwrap().total), all, "{name}");
            world.save();
        }
    }
    let mut other = World::new(4);
    other.traffic(600, false);
    other.now_ms = world.now_ms;
    for (name, bytes) in stored {
        other.documents().write(&name, &bytes).unwrap();
    }
    assert_eq!(
        sums(&stats(&other, &[], None).unwrap().total),
        count(&other.calls)
    );
}

#[test]
fn totals_expire_with_the_trail() {
    let mut world = World::new(5);
    world.traffic(100, false);
    world.ship();
    world.save();
    world.log.seal();
    world.now_ms += 3 * DAY_MS;
    world.traffic(1, false);
    while world.log.segments().last().unwrap().first < 100 {
        world.traffic(1, false);
    }
    world.now_ms += DAY_MS;
    world.traffic(1, false);
    let first_kept = world.log.segments().last().unwrap().first;
    world.log.expire_before(first_kept).unwrap();
    let old = [("until", "2025-12-02")];
    assert_eq!(stats(&world, &old, None).unwrap().total.calls, 0);
    world.save();
    assert!(
        !world
            .documents()
            .list()
            .unwrap()
            .contains(&"2025-12-01".to_owned())
    );
    assert!(stats(&world, &[], None).unwrap().total.calls > 0);
}

#[test]
fn a_sidecar_cannot_create_days_with_its_timestamps() {
    let mut world = saved_world(6);
    let before = world.documents().list().unwrap();
    for at_ms in [0, START_MS - 9 * DAY_MS, world.now_ms + 9 * DAY_MS] {
        let call = Call {
            at_ms,
            event: format!("evt-{at_ms}"),
            ..world.calls[0].clone()
        };
        let mut event = world::event_of(&call, 1);
        event["metadata"]["recordedBy"] = "sidecar".into();
        world.append(event);
    }
    world.ship();
    world.save();
    assert_eq!(world.documents().list().unwrap(), before);
}
