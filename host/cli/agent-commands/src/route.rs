//! `kgents route`: shows and explains a routing decision without calling the agent.

use kgents_types::NucleusOperation;
use kgents_types::audit::RoutingMethod;
use serde::{Deserialize, Serialize};

use super::{Context, message_text};
use kgents_cli_args::RouteArgs;
use kgents_cli_base::exit::{Exit, Failure};
use kgents_cli_base::output::{Style, percent, safe};

/// A routing decision. Unknown fields from a newer mesh are kept in `extra`.
#[derive(Debug, Deserialize, Serialize)]
pub struct Route {
    id: String,
    agent: Option<String>,
    cluster: Option<String>,
    method: RoutingMethod,
    confidence: f64,
    fallback: bool,
    reason: String,
    #[serde(default)]
    revision: serde_json::Value,
    #[serde(default)]
    encoder: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    degraded: Option<String>,
    /// The agent that the question names, if a policy denies the caller access to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    denied: Option<String>,
    #[serde(default)]
    alternatives: Vec<Alternative>,
    #[serde(default)]
    policy: Policy,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    explanation: Option<Explanation>,
    #[serde(flatten)]
    extra: serde_json::Map<String, serde_json::Value>,
}

/// The body of `POST /v1/route`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RouteRequest<'a> {
    text: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    context_id: Option<&'a str>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    explain: bool,
}

/// The details that `--explain` requests.
#[derive(Debug, Deserialize, Serialize)]
struct Explanation {
    accept: f64,
    #[serde(rename = "rungs")]
    stages: Vec<Stage>,
    #[serde(default)]
    otherwise: Vec<String>,
    #[serde(flatten)]
    extra: serde_json::Map<String, serde_json::Value>,
}

#[derive(Debug, Deserialize, Serialize)]
struct Stage {
    #[serde(rename = "rung")]
    name: String,
    decided: bool,
    #[serde(rename = "says")]
    summary: String,
    #[serde(flatten)]
    extra: serde_json::Map<String, serde_json::Value>,
}

#[derive(Debug, Deserialize, Serialize)]
struct Alternative {
    agent: String,
    cluster: String,
    confidence: f64,
    #[serde(flatten)]
    extra: serde_json::Map<String, serde_json::Value>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
struct Policy {
    allowed: bool,
    #[serde(default)]
    policy: String,
    #[serde(default)]
    policies_checked: Vec<String>,
    #[serde(flatten)]
    extra: serde_json::Map<String, serde_json::Value>,
}

/// Runs `kgents route`.
pub async fn run(args: &RouteArgs, context: &Context) -> Result<Exit, Failure> {
    let question = RouteRequest {
        text: message_text(&args.text.join(" "))?,
        context_id: args.context.as_deref(),
        explain: args.explain,
    };
    let route: Route = context
        .mesh()?
        .with_data_class(args.data_class.as_ref())
        .call_route(NucleusOperation::Route.route(), "", &question)
        .await?;
    context.output.show(&route, |style| {
        let id = format!("{}, for kgents router feedback", safe(&route.id));
        format!("{}\n{}", explanation(&route, style), style.dim(&id))
    });
    Ok(exit(&route))
}

impl Route {
    /// Returns the agent that would answer.
    pub fn agent(&self) -> Option<&str> {
        self.agent.as_deref()
    }

    /// Whether no agent matched.
    pub const fn is_fallback(&self) -> bool {
        self.fallback
    }
}

fn exit(route: &Route) -> Exit {
    match &route.agent {
        None if route.denied.is_some() => Exit::Denied,
        None => Exit::NobodyFound,
        Some(_) if !route.policy.allowed => Exit::Denied,
        Some(_) if route.fallback => Exit::NobodyFound,
        Some(_) => Exit::Done,
    }
}

/// Formats a decision as text.
pub fn explanation(route: &Route, style: &Style) -> String {
    let mut lines = vec![headline(route, style)];
    // If no agent was found, the headline already is the reason.
    if route.agent.is_some() {
        lines.push(format!("  {}", safe(&route.reason)));
    }
    if route.agent.is_some() {
        let count = route.policy.policies_checked.len();
        let checked = format!(
            "({count} {} checked)",
            if count == 1 { "policy" } else { "policies" }
        );
        let verdict = if route.policy.allowed {
            style.green("allowed")
        } else {
            style.red("denied")
        };
        let by = safe(&route.policy.policy);
        lines.push(format!("  {verdict} by {by} {}", style.dim(&checked)));
    }
    if let Some(why) = &route.degraded {
        let line = format!("degraded: {}", safe(why));
        lines.push(format!("  {}", style.yellow(&line)));
    } else if route.encoder.is_none() && route.method == RoutingMethod::Search {
        lines.push(format!(
            "  {}",
            style.yellow("keyword matching only: no sentence encoder (kgents encoder install)")
        ));
    }
    // Hide alternatives below 1 %.
    let is_close = |other: &&Alternative| other.confidence >= 0.01;
    if route.alternatives.iter().any(|other| is_close(&other)) {
        let title = if route.agent.is_some() {
            "also considered"
        } else {
            "closest matches"
        };
        lines.push(style.dim(title));
        for other in route.alternatives.iter().filter(is_close) {
            let confidence = percent(other.confidence);
            lines.push(format!(
                "  {confidence:>5}  {}",
                safe(&format!("{} in {}", other.agent, other.cluster))
            ));
        }
    }
    if let Some(explanation) = &route.explanation {
        lines.extend(stage_lines(explanation, style));
    }
    lines.join("\n")
}

/// Formats each stage's result, and what would have changed the decision.
fn stage_lines(explanation: &Explanation, style: &Style) -> Vec<String> {
    let accept = percent(explanation.accept);
    let title = format!("routing stages; the first to decide wins (threshold {accept})");
    let mut lines = vec![style.dim(&title)];
    let name = |stage: &Stage| safe(&stage.name);
    let widths = explanation
        .stages
        .iter()
        .map(|stage| name(stage).chars().count());
    let width = widths.max().unwrap_or(0);
    let mut is_undecided = true;
    for stage in &explanation.stages {
        // Steering follows the stage that decided, and can replace its choice.
        is_undecided |= stage.name == "steering";
        let first = stage.decided && is_undecided;
        is_undecided &= !first;
        let mark = if first { "→" } else { " " };
        let line = format!("{mark} {:width$}  {}", name(stage), safe(&stage.summary));
        lines.push(match (first, is_undecided) {
            (true, _) => style.bold(&line),
            (false, true) => line,
            (false, false) => style.dim(&line),
        });
    }
    if !explanation.otherwise.is_empty() {
        lines.push(style.dim("what would have changed the decision"));
        let all = explanation.otherwise.iter();
        lines.extend(all.map(|other| format!("  {}", safe(other))));
    }
    lines
}

fn headline(route: &Route, style: &Style) -> String {
    let Some(agent) = &route.agent else {
        return style.yellow(&safe(&route.reason));
    };
    let cluster = route.cluster.as_deref().unwrap_or("?");
    let agent_label = format!("{} in {}", style.bold(&safe(agent)), safe(cluster));
    if route.fallback {
        return format!(
            "{agent_label}, {}",
            style.yellow("the fallback: no other agent matched")
        );
    }
    format!(
        "{agent_label}, found by {}, {} confidence",
        safe(route.method.as_str()),
        percent(route.confidence)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn route(changes: serde_json::Value) -> Route {
        let mut route = json!({
            "id": "evt-1", "agent": "b-gent", "cluster": "local", "method": "search",
            "confidence": 0.931, "fallback": false, "reason": "its skill `balance` fits best",
            "revision": 4, "encoder": "all-minilm-l6-v2/int8",
            "alternatives": [{"agent": "l-gent", "cluster": "local", "confidence": 0.08}],
            "policy": {"allowed": true, "policy": "operator", "policies_checked": ["operator", "x"]},
            "later": 1,
        });
        for (key, value) in changes.as_object().unwrap() {
            route[key] = value.clone();
        }
        serde_json::from_value(route).unwrap()
    }

    fn check(route: &Route, exit_expected: Exit, text: &str) {
        assert_eq!(explanation(route, &Style::plain()), text);
        assert_eq!(exit(route), exit_expected);
    }

    #[test]
    fn a_decision_is_explained() {
        check(
            &route(json!({})),
            Exit::Done,
            "b-gent in local, found by search, 93 % confidence\n  its skill `balance` fits best\n  \
             allowed by operator (2 policies checked)\nalso considered\n    8 %  l-gent in local",
        );
    }

    #[test]
    fn no_match_fallback_and_denial_have_their_own_output() {
        check(
            &route(
                json!({"agent": null, "cluster": null, "method": "fallback", "fallback": true,
                          "confidence": 0, "reason": "nothing fits"}),
            ),
            Exit::NobodyFound,
            "nothing fits\nclosest matches\n    8 %  l-gent in local",
        );
        check(
            &route(
                json!({"agent": null, "cluster": null, "method": "fallback", "fallback": true,
                          "reason": "you may not invoke `a`", "denied": "a", "alternatives": []}),
            ),
            Exit::Denied,
            "you may not invoke `a`",
        );
        check(
            &route(json!({"method": "fallback", "fallback": true, "alternatives": []})),
            Exit::NobodyFound,
            "b-gent in local, the fallback: no other agent matched\n  its skill `balance` fits best\n  \
             allowed by operator (2 policies checked)",
        );
        let denied = json!({"allowed": false, "policy": "default-deny", "policies_checked": ["a"]});
        check(
            &route(json!({"policy": denied, "alternatives": [], "encoder": null})),
            Exit::Denied,
            "b-gent in local, found by search, 93 % confidence\n  its skill `balance` fits best\n  \
             denied by default-deny (1 policy checked)\n  keyword matching only: no sentence encoder (kgents encoder install)",
        );
    }

    #[test]
    fn a_degraded_decision_shows_the_cause() {
        let why = "the encoder did not answer in time";
        let degraded = json!({"alternatives": [], "encoder": null, "degraded": why});
        let text = explanation(&route(degraded), &Style::plain());
        let line = "\n  degraded: the encoder did not answer in time";
        assert!(text.ends_with(line), "{text}");
    }

    #[test]
    fn unlikely_alternatives_are_hidden() {
        let far = json!([{"agent": "a", "cluster": "local", "confidence": 0.009}]);
        let text = explanation(&route(json!({ "alternatives": far })), &Style::plain());
        assert!(!text.contains("considered"), "{text}");
    }

    #[test]
    fn every_stage_is_shown_and_the_deciding_one_is_marked() {
        let rung = |name, decided| json!({"rung": name, "decided": decided, "says": "it says", "evidence": 1});
        let explained = route(json!({ "alternatives": [], "explanation": {
            "accept": 0.8, "otherwise": ["a name"],
            "rungs": [rung("exact", false), rung("classifier", true), rung("search", true)],
        }}));
        let text = explanation(&explained, &Style::plain());
        let stages: Vec<&str> = text.lines().skip(3).collect();
        assert_eq!(
            stages,
            [
                "routing stages; the first to decide wins (threshold 80 %)",
                "  exact       it says",
                "→ classifier  it says",
                "  search      it says",
                "what would have changed the decision",
                "  a name"
            ]
        );
        let passed = serde_json::to_value(&explained).unwrap();
        assert_eq!(passed["explanation"]["rungs"][0]["evidence"], 1);
    }

    #[test]
    fn fields_of_a_later_version_pass_through() {
        assert_eq!(serde_json::to_value(route(json!({}))).unwrap()["later"], 1);
    }
}
