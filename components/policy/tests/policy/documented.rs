//! Checks every policy in the manual with requests that it must allow and refuse.

use std::path::Path;

use super::*;

/// A row has a unique part of the policy's text, then a request that is allowed and one that is refused.
/// A request is `PRINCIPAL[+GROUP] ACTION RESOURCE`, and attributes: `NAME=VALUE` of the context,
/// `.NAME=VALUE` of the resource, `^NAME=VALUE` of the principal. A `forbid` runs beside a permit of all.
const CASES: &str = r#"
"free-for-all" | eve invoke a .labels=tier=free | eve invoke a .labels=tier=gold
"free-for-all" | eve list a .labels=tier=free | eve register a .labels=tier=free
"balances" | eve balance Account:mesh | eve allocate Account:mesh tokens=1
"planner-calls-booking" | Agent:planner invoke booking | Agent:planner invoke b-gent
"planner-calls-booking" | Agent:planner list booking | eve invoke booking
"no-large-transfers" | ada allocate Account:a tokens=10000 | ada allocate Account:a tokens=10001
"eu-residency" | ada invoke a .labels=residency=eu ^region=eu-1 | ada invoke a .labels=residency=eu
"eu-residency" | ada invoke a .labels=residency=eu ^region=eu-de | ada invoke a .labels=residency=eu ^region=eu-gb
"eu-residency" | ada invoke a .labels=residency=us | ada route a .labels=residency=eu ^region=us-1
"signed-agents-only" | ada invoke a .signer=acme | ada invoke a
"signed-agents-only" | ada list a | ada route a
"desk" | Agent:desk infer Mesh:m model=a | Agent:other infer Mesh:m model=a
"dev" | dev infer Mesh:m model=a | dev remove a
Reflex::"moderate" | Reflex:moderate screen a | Reflex:other screen a
principal is Reflex, action == Action::"screen" | Reflex:a screen a | Reflex:a limit a
Reflex::"slow-down" | Reflex:slow-down limit a | Reflex:other limit a
"payments-for-finance" | Agent:a invoke payments on_behalf_of=ada on_behalf_of.groups=finance | Agent:a invoke payments on_behalf_of=eve
"payments-for-finance" | eve invoke payments | Agent:a invoke payments
"share" | Gateway:federation export a | eve invoke a
us.example.com/users/admin | spiffe://us.example.com/users/admin erase Mesh:m | admin erase Mesh:m
"visitors" | eve+clusters invoke a | eve invoke a
"cluster.eu" | eve+cluster.eu register a | eve+cluster.us register a
"eu-data-stays-in-eu" | eve invoke a data_class=eu-personal .region=eu-1 | eve invoke a data_class=eu-personal .region=us-1
"eu-data-stays-in-eu" | eve invoke a data_class=eu-personal .region=eu-west-1 | eve invoke a data_class=eu-personal .region=eu-west-2
"eu-data-stays-with-eu-models" | eve infer Mesh:m model=a data_class=eu-personal region=eu-central-1 | eve infer Mesh:m model=a data_class=eu-personal region=eu-central-2
"eu-data-stays-with-eu-models" | eve infer Mesh:m model=a data_class=eu-personal region=eu-1 | eve infer Mesh:m model=a data_class=eu-personal region=us-1
"eu-data-stays-with-eu-models" | eve infer Mesh:m model=a | eve infer Mesh:m model=a data_class=eu-personal
"small-models" | Agent:a infer Mesh:m model=gpt-5-mini | Agent:a infer Mesh:m model=gpt-5
"shared-agents" | eve route a .namespace=platform | eve route a .namespace=other
"default--scale-up" | Reflex:default--scale-up scale a replicas=2 | Reflex:other scale a replicas=2
context.replicas > 5 | Reflex:a scale a replicas=5 | Reflex:a scale a replicas=6
"agents-propose-examples" | Agent:a propose Mesh:m target=RoutingExamples/a | Agent:a propose Mesh:m target=Policy/a
"two-tools" | eve+support invoke memory tool=search_nodes args={} | eve+support invoke memory tool=read_graph args={}
"two-tools" | eve+support list memory | eve+support invoke memory uri=memory://graph
skill://payroll/* | eve invoke docs uri=skill://travel/SKILL.md | eve invoke docs uri=skill://payroll/SKILL.md
"no-deletes" | eve invoke memory tool=read_graph args={} | eve invoke memory tool=delete_entities args={}
"read-only-tools" | eve+auditors invoke files tool=a annotations=readOnlyHint args={} | eve+auditors invoke files tool=a annotations=openWorldHint args={}
"small-transfers" | eve invoke bank tool=transfer args={"order":{"amount":99.5}} | eve invoke bank tool=transfer args={"order":{"amount":100.01}}
"shared-folder" | eve+support invoke files tool=write_file args={"path":"/data/shared/a"} | eve+support invoke files tool=write_file args={"path":"/data/shared/../a"}
"no-env-files" | eve invoke files tool=a args={"path":"/data/a"} | eve invoke files tool=a args={"source":"/data/.env/."}
"own-sites" | eve invoke fetch tool=a args={"url":"https://wiki.acme.example/a"} | eve invoke fetch tool=a args={"url":"https://out.example/a.acme.example/"}
"known-recipients" | eve invoke mail tool=a args={"to":["a@acme.example","b@Partner.example"]} | eve invoke mail tool=a args={"to":[],"cc":"c@out.example"}
"no-production" | eve invoke deploy tool=a args={"stage":"dev"} | eve invoke deploy tool=a args={"stage":"PRODUCTION"}
"large-refunds" | eve invoke payments tool=refund args={"amount":100} | eve invoke payments tool=refund args={"amount":101}
"travel-uses-echo" | eve+travel invoke echo | eve invoke echo
"budget-agent" | eve invoke b-gent | eve invoke planner
"no-contractors" | eve invoke payroll | eve+oauth.contractors list payroll
"nightly-job" | Agent:reporter act-alone payments | Agent:other act-alone payments
"platform-admins" | eve+oauth.platform remove planner | eve list planner
"refund-reviewers" | eve+finance approve Mesh:m target=Call/payments/refund | eve+finance approve Mesh:m target=Policy/a
"budget-reviewers" | eve+reviewers approve Mesh:m target=Budget/a | eve+reviewers approve Mesh:m target=Policy/a
Reflex::"rate-limit" | Reflex:rate-limit limit weather | Reflex:other limit weather
"oncall-observes" | eve+oncall observe Mesh:m | eve observe Mesh:m
"oncall-observes" | eve+oncall audit Mesh:m | eve+oncall invoke a
"trip-planning" | eve+travel invoke planner | eve invoke planner
"k8s.developers" | eve+k8s.developers invoke calculator | eve+k8s.developers invoke other
"namespace.research", action in Action::"use", resource); | eve+namespace.research invoke a | eve+namespace.other invoke a
"stop-planner" | Agent:other invoke a | Agent:planner invoke a
"planner.research" | Agent:planner.other invoke a | Agent:planner.research invoke a
"#;

/// Returns the statements in the Markdown files below a folder, with their annotations.
fn statements(path: &Path) -> Vec<String> {
    if path.is_dir() {
        let entries = path.read_dir().unwrap();
        return entries
            .flat_map(|entry| statements(&entry.unwrap().path()))
            .collect();
    }
    let is_markdown = path.extension().is_some_and(|it| it == "md");
    let text = if is_markdown {
        std::fs::read_to_string(path).unwrap()
    } else {
        String::new()
    };
    let mut found = Vec::new();
    let mut rest = text.as_str();
    let starts = ["@id(\"", "permit (", "forbid ("];
    while let Some(start) = starts.iter().filter_map(|it| rest.find(it)).min() {
        let end = start + rest[start..].find(';').unwrap() + 1;
        found.push(rest[start..end].to_owned());
        rest = &rest[end..];
    }
    found
}

fn entity(text: &str, default: Kind) -> (Kind, &str) {
    let kinds = [
        Kind::Agent,
        Kind::Gateway,
        Kind::Reflex,
        Kind::Account,
        Kind::Pheromone,
        Kind::Mesh,
    ];
    let named = |kind| Some((kind, text.strip_prefix(&format!("{kind:?}:"))?));
    kinds.into_iter().find_map(named).unwrap_or((default, text))
}

/// Whether the request passes without waiting for approval.
fn passes(policy: &str, request: &str) -> bool {
    let mut words = request.split(' ');
    let mut caller = words.next().unwrap().split('+');
    let (kind, name) = entity(caller.next().unwrap(), Kind::User);
    let everyone = matches!(kind, Kind::User | Kind::Agent).then_some("everyone");
    let mut subject = subject(kind, name, &Vec::from_iter(caller.chain(everyone)));
    let action = words.next().unwrap();
    let (kind, name) = entity(words.next().unwrap(), Kind::Agent);
    let mut query = query(action, kind, name);
    for (name, value) in words.map(|word| word.split_once('=').unwrap()) {
        let attributes = match &name[..1] {
            "." => &mut query.resource_attributes,
            "^" => &mut subject.attributes,
            _ => &mut query.context,
        };
        attributes.push(match (name.trim_start_matches(['.', '^']), value.parse()) {
            (name, Ok(value)) => number(name, value),
            (name @ ("labels" | "annotations" | "on_behalf_of.groups"), _) => texts(name, &[value]),
            (name, _) => text(name, value),
        });
    }
    let is_forbid = policy.contains("forbid (");
    let all = if is_forbid {
        r#"@id("all") permit (principal, action, resource);"#
    } else {
        ""
    };
    let verdict = load(&[("p.cedar", policy), ("all.cedar", all)])
        .evaluate(&subject, &[query])
        .remove(0);
    assert_eq!(verdict.errors, [""; 0], "{request}");
    verdict.allowed && (!is_forbid || verdict.policy == "all")
}

#[test]
fn a_pattern_for_the_eu_matches_no_region_outside_it_and_other_tests_see_the_name() {
    for (condition, inside, outside) in [
        (r#"resource.region like "eu-*""#, "eu-west-3", "eu-west-2a"),
        (r#"resource.region like "eu*""#, "eu", "eu-london"),
        (
            r#"resource.region like "europe-*""#,
            "europe-west1",
            "europe-west6",
        ),
        (
            r#"resource.region == "eu-west-2""#,
            "eu-west-2",
            "eu-west-1",
        ),
        (
            r#"resource.region like "eu-west-2*""#,
            "eu-west-2a",
            "eu-west-1a",
        ),
        (
            r#"resource.region like "eu-*" && principal == User::"eve""#,
            "eu-de",
            "eu-zurich-1",
        ),
        (
            r#"resource.region like "eu-*" && principal != User::"a@example.com""#,
            "eu-de",
            "eu-gb",
        ),
    ] {
        let policy = format!(
            r#"permit (principal, action == Action::"invoke", resource) when {{ resource has region && {condition} }};"#
        );
        let passes = |region| passes(&policy, &format!("eve invoke a .region={region}"));
        assert!(passes(inside) && !passes(outside), "{condition}");
    }
}

#[test]
fn every_policy_in_the_manual_allows_and_refuses() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let policies = [
        statements(&root.join("docs")),
        statements(&root.join("README.md")),
    ]
    .concat();
    let rows = CASES
        .trim()
        .lines()
        .map(|line| Vec::from_iter(line.split(" | ")));
    let rows: Vec<_> = rows.collect();
    for row in &rows {
        assert!(
            policies.iter().any(|it| it.contains(row[0])),
            "no policy has {}",
            row[0]
        );
    }
    for policy in &policies {
        let own = Vec::from_iter(rows.iter().filter(|row| policy.contains(row[0])));
        assert!(!own.is_empty(), "no case for {policy}");
        for row in own {
            assert!(passes(policy, row[1]), "{policy} refuses {}", row[1]);
            assert!(!passes(policy, row[2]), "{policy} allows {}", row[2]);
        }
        let warnings = kgents_policy::lint::lint(&[source("p.cedar", policy)], &Default::default());
        assert_eq!(warnings, [], "{policy}");
    }
}
