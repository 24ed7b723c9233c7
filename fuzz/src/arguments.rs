//! The strings that policies read as paths, URLs and mail addresses.

use std::sync::LazyLock;

use kgents_policy::{Attribute, Kind, PolicySet, Query, Source, Subject, Value};

const POLICIES: &str = r#"
permit (principal, action, resource) when { context has tool && (context.path_of.x like "/a/*" ||
    context.host_of.x == "a.example" || context.domain_of.x == "a.example") };
forbid (principal, action, resource) when { context has tool && (context.args.x like "https://b.example/*" ||
    context.args.x == "b@a.example" || context.lowercase.x like "*.env") };"#;

static SET: LazyLock<Option<PolicySet>> = LazyLock::new(|| {
    let name = String::new();
    let text = POLICIES.to_owned();
    PolicySet::load(&[Source { name, text }]).ok()
});

/// A string argument. Every string gets a verdict without an error.
pub fn text(bytes: &[u8]) {
    let arguments = serde_json::json!({ "x": String::from_utf8_lossy(bytes).trim_end() });
    let attribute = |(name, text): (&str, String)| Attribute {
        name: name.to_owned(),
        value: Value::Text(text),
    };
    let subject = Subject {
        kind: Kind::User,
        id: "a".to_owned(),
        groups: Vec::new(),
        attributes: Vec::new(),
    };
    let query = Query {
        action: "invoke".to_owned(),
        resource_kind: Kind::Agent,
        resource_id: "a".to_owned(),
        resource_groups: Vec::new(),
        resource_attributes: Vec::new(),
        context: [("tool", "a".to_owned()), ("args", arguments.to_string())]
            .map(attribute)
            .into(),
    };
    let verdicts = SET.as_ref().map(|set| set.evaluate(&subject, &[query]));
    assert!(matches!(verdicts.as_deref(), Some([verdict]) if verdict.errors.is_empty()));
}
