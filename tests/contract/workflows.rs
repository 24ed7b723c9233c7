//! Checks that the workflows run the tests that tests/guarantees.md cites, and that a release needs them.

use std::collections::BTreeSet;
use std::fs;

use kgents_tests::root;
use serde_json::{Value, json};

use crate::guarantees::{cited_tests, tests_in_checkout};

/// The step that runs a suite. It fails if a test is skipped.
const RUN_SUITE: &str = ".ci/run --no-skips $SUITE";

fn workflow(name: &str) -> Value {
    let file = root().join(".github/workflows").join(name);
    serde_saphyr::from_str(&fs::read_to_string(file).unwrap()).unwrap()
}

/// The suites that suites.yml runs without skips. The empty name is the default suite.
fn suites_without_skips() -> BTreeSet<String> {
    let workflow = workflow("suites.yml");
    let job = &workflow["jobs"]["suite"];
    assert_eq!(job["env"]["SUITE"], "${{ matrix.suite }}");
    let mut steps = job["steps"].as_array().unwrap().iter();
    let step = steps.find(|step| step["run"] == RUN_SUITE).unwrap();
    assert_unconditional(job);
    assert_unconditional(step);
    let matrix = job["strategy"]["matrix"].as_object().unwrap();
    assert!(matrix.keys().eq(["suite"]), "{matrix:?}");
    serde_json::from_value(matrix["suite"].clone()).unwrap()
}

#[track_caller]
fn assert_unconditional(job_or_step: &Value) {
    for key in ["if", "continue-on-error"] {
        assert!(job_or_step.get(key).is_none(), "{job_or_step}");
    }
}

/// Whether a job starts only after `other` has succeeded.
fn needs(jobs: &Value, job: &str, other: &str) -> bool {
    assert_unconditional(&jobs[job]);
    let direct = match &jobs[job]["needs"] {
        Value::Array(names) => names.iter().filter_map(Value::as_str).collect(),
        name => Vec::from_iter(name.as_str()),
    };
    direct
        .iter()
        .any(|name| *name == other || needs(jobs, name, other))
}

#[test]
fn every_test_of_a_promise_runs_in_a_workflow() {
    // These filters decide which tests a suite has, along with their `#[ignore]`.
    let nextest = fs::read_to_string(root().join(".config/nextest.toml")).unwrap();
    let nextest: Value = toml::from_str(&nextest).unwrap();
    let filter = |profile: &str| nextest["profile"][profile]["default-filter"].clone();
    let filters = ["default", "long", "replicas"].map(filter);
    assert_eq!(
        filters,
        [Value::Null, Value::Null, json!("test(::replicas::)")]
    );

    let suites = suites_without_skips();
    let tests = tests_in_checkout();
    let mut missing = cited_tests();
    missing.retain(|name| !tests.get(name).is_some_and(|suite| suites.contains(*suite)));
    assert!(missing.is_empty(), "no workflow runs {missing:#?}");
}

#[test]
fn the_long_suites_run_each_night_and_before_a_release_publishes() {
    let suites = suites_without_skips();
    for suite in ["replicas", "spin", "cluster", "cluster production"] {
        assert!(suites.contains(suite), "{suite}");
    }
    let cron = workflow("suites.yml")["on"]["schedule"][0]["cron"].take();
    assert!(cron.as_str().unwrap().ends_with(" * * *"), "{cron}");

    let jobs = workflow("release.yml")["jobs"].take();
    assert_eq!(
        jobs["suites"],
        json!({"uses": "./.github/workflows/suites.yml"})
    );
    let mut publishers = jobs.as_object().unwrap().clone();
    publishers.retain(|_, job| job["permissions"].to_string().contains("write"));
    assert!(!publishers.is_empty());
    for name in publishers.keys() {
        assert!(
            needs(&jobs, name, "suites"),
            "`{name}` does not wait for the suites"
        );
    }
}

#[test]
fn a_release_publishes_only_for_a_tag_and_after_its_rehearsal() {
    let release = workflow("release.yml");
    assert_eq!(release["on"]["push"], json!({"tags": ["v*"]}));
    let jobs = &release["jobs"];
    assert!(needs(jobs, "publish", "rehearse"));
    let steps = jobs["publish"]["steps"].as_array().unwrap();
    let publishes = |step: &&Value| {
        let text = step.to_string();
        text.contains("github.token") || text.contains("actions/attest")
    };
    let publishing: Vec<&Value> = steps.iter().filter(publishes).collect();
    assert!(!publishing.is_empty());
    for step in publishing {
        let condition = step["if"].as_str().unwrap_or_default();
        assert!(
            condition.starts_with("github.event_name == 'push'"),
            "{step}"
        );
        assert!(!condition.contains("||"), "{step}");
    }
}

#[test]
fn every_action_of_another_project_is_pinned_by_commit() {
    let workflows = fs::read_dir(root().join(".github/workflows")).unwrap();
    let files = workflows.map(|entry| entry.unwrap().path());
    for file in files.chain([root().join(".github/actions/debian/action.yml")]) {
        let text = fs::read_to_string(&file).unwrap();
        let actions = text.split("uses: ").skip(1);
        for action in actions.filter(|action| !action.starts_with("./")) {
            let action = action.split_whitespace().next().unwrap();
            let (_, commit) = action.split_once('@').unwrap();
            let is_commit = commit.len() == 40 && commit.chars().all(|c| c.is_ascii_hexdigit());
            assert!(is_commit, "{}: {action}", file.display());
        }
    }
}
