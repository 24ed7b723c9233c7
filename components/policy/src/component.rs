//! WebAssembly exports: converts between the WIT bindings and the native types.

mod bindings {
    wit_bindgen::generate!({ path: "../../wit/policy", world: "policy-with-tools" });
}

use bindings::exports::kgents::policy::{
    arguments, authorization as wit, conditions, linting, slicing, splitting, tooling,
};

struct Component;

impl wit::Guest for Component {
    type PolicySet = crate::PolicySet;

    fn schema() -> String {
        crate::SCHEMA.to_owned()
    }
}

impl tooling::Guest for Component {
    fn annotated(sources: Vec<(String, String)>, names: Vec<String>) -> Vec<Vec<String>> {
        crate::tooling::annotated(&files(sources), &names)
    }

    fn tool_rules(sources: Vec<(String, String)>) -> Vec<tooling::ToolRule> {
        let convert = |rule: crate::Summary| tooling::ToolRule {
            id: rule.id,
            approval: rule.approval,
            reads_arguments: rule.reads_arguments,
            agent: rule.agent,
            tools: rule.tools.into_iter().collect(),
            arguments: rule.arguments.into_iter().collect(),
        };
        let rules = crate::tooling::tool_rules(&files(sources));
        rules.into_iter().map(convert).collect()
    }

    fn format(text: String) -> Result<String, String> {
        crate::tooling::format(text).map_err(|error| error.to_string())
    }
}

impl linting::Guest for Component {
    fn lint(sources: Vec<(String, String)>, mesh: linting::Mesh) -> Vec<linting::Warning> {
        let mesh = crate::lint::Mesh {
            agents: mesh.agents,
            servers: mesh.servers,
            models: mesh.models,
            groups: mesh.groups,
            has_other_policies: mesh.has_other_policies,
        };
        let convert = |warning: crate::lint::Warning| linting::Warning {
            source: warning.source,
            line: warning.line,
            policy: warning.policy,
            messages: warning.messages,
            correction: warning.correction,
        };
        let warnings = crate::lint::lint(&files(sources), &mesh);
        warnings.into_iter().map(convert).collect()
    }
}

impl splitting::Guest for Component {
    fn split(
        sources: Vec<(String, String)>,
    ) -> Result<Vec<splitting::Statement>, Vec<splitting::Problem>> {
        crate::split(&files(sources)).map(all).map_err(all)
    }
}

impl arguments::Guest for Component {
    fn read(
        set: wit::PolicySetBorrow<'_>,
        subject: wit::Subject,
        queries: Vec<wit::Query>,
    ) -> Vec<Vec<Vec<String>>> {
        let queries: Vec<crate::Query> = all(queries);
        let set = set.get::<crate::PolicySet>();
        set.arguments_read(&subject.into(), &queries)
    }
}

impl conditions::Guest for Component {
    fn permits(
        set: wit::PolicySetBorrow<'_>,
        subject: wit::Subject,
        queries: Vec<wit::Query>,
    ) -> Vec<Vec<u32>> {
        let queries: Vec<crate::Query> = all(queries);
        let set = set.get::<crate::PolicySet>();
        set.conditional_permits(&subject.into(), &queries)
    }
}

impl slicing::Guest for Component {
    fn slice(
        set: wit::PolicySetBorrow<'_>,
        subject: wit::Subject,
        queries: Vec<wit::Query>,
    ) -> Vec<wit::Source> {
        let queries: Vec<crate::Query> = all(queries);
        let sources = set
            .get::<crate::PolicySet>()
            .slice(&subject.into(), &queries);
        let convert = |crate::Source { name, text }| wit::Source { name, text };
        sources.into_iter().map(convert).collect()
    }
}

impl wit::GuestPolicySet for crate::PolicySet {
    fn load(sources: Vec<wit::Source>) -> Result<wit::PolicySet, Vec<wit::Problem>> {
        let sources: Vec<crate::Source> = all(sources);
        Self::load(&sources).map(wit::PolicySet::new).map_err(all)
    }

    fn ids(&self) -> Vec<String> {
        self.ids().to_vec()
    }

    fn evaluate(&self, subject: wit::Subject, queries: Vec<wit::Query>) -> Vec<wit::Verdict> {
        let queries: Vec<crate::Query> = all(queries);
        all(self.evaluate(&subject.into(), &queries))
    }
}

fn files(sources: Vec<(String, String)>) -> Vec<crate::Source> {
    sources
        .into_iter()
        .map(|(name, text)| crate::Source { name, text })
        .collect()
}

fn all<A, B>(values: Vec<A>) -> Vec<B>
where
    A: Into<B>,
{
    values.into_iter().map(Into::into).collect()
}

impl From<wit::Source> for crate::Source {
    fn from(source: wit::Source) -> Self {
        Self {
            name: source.name,
            text: source.text,
        }
    }
}

impl From<crate::Problem> for wit::Problem {
    fn from(problem: crate::Problem) -> Self {
        Self {
            source: problem.source,
            policy: problem.policy,
            line: problem.line,
            message: problem.message,
            hint: problem.hint,
        }
    }
}

impl From<wit::Kind> for crate::Kind {
    fn from(kind: wit::Kind) -> Self {
        match kind {
            wit::Kind::User => Self::User,
            wit::Kind::Agent => Self::Agent,
            wit::Kind::Gateway => Self::Gateway,
            wit::Kind::Reflex => Self::Reflex,
            wit::Kind::Account => Self::Account,
            wit::Kind::Pheromone => Self::Pheromone,
            wit::Kind::Mesh => Self::Mesh,
        }
    }
}

impl From<wit::Value> for crate::Value {
    fn from(value: wit::Value) -> Self {
        match value {
            wit::Value::Text(text) => Self::Text(text),
            wit::Value::Number(number) => Self::Number(number),
            wit::Value::Truth(truth) => Self::Truth(truth),
            wit::Value::Texts(texts) => Self::Texts(texts),
        }
    }
}

impl From<wit::Attribute> for crate::Attribute {
    fn from(attribute: wit::Attribute) -> Self {
        Self {
            name: attribute.name,
            value: attribute.value.into(),
        }
    }
}

impl From<wit::Subject> for crate::Subject {
    fn from(subject: wit::Subject) -> Self {
        Self {
            kind: subject.kind.into(),
            id: subject.id,
            groups: subject.groups,
            attributes: all(subject.attributes),
        }
    }
}

impl From<wit::Query> for crate::Query {
    fn from(query: wit::Query) -> Self {
        Self {
            action: query.action,
            resource_kind: query.resource_kind.into(),
            resource_id: query.resource_id,
            resource_groups: query.resource_groups,
            resource_attributes: all(query.resource_attributes),
            context: all(query.context),
        }
    }
}

impl From<crate::Verdict> for wit::Verdict {
    fn from(verdict: crate::Verdict) -> Self {
        Self {
            allowed: verdict.allowed,
            policy: verdict.policy,
            checked: verdict.checked,
            errors: verdict.errors,
        }
    }
}

impl From<crate::Statement> for splitting::Statement {
    fn from(statement: crate::Statement) -> Self {
        Self {
            source: statement.source.name,
            text: statement.source.text,
            principal: statement.principal.into(),
            actions: statement.actions,
            resource: statement.resource.into(),
        }
    }
}

impl From<crate::Constraint> for splitting::Constraint {
    fn from(constraint: crate::Constraint) -> Self {
        Self {
            entity_type: constraint.kind.map(Into::into),
            id: constraint.id,
            group: constraint.group,
        }
    }
}

impl From<crate::Kind> for splitting::EntityType {
    fn from(kind: crate::Kind) -> Self {
        match kind {
            crate::Kind::User => Self::User,
            crate::Kind::Agent => Self::Agent,
            crate::Kind::Gateway => Self::Gateway,
            crate::Kind::Reflex => Self::Reflex,
            crate::Kind::Account => Self::Account,
            crate::Kind::Pheromone => Self::Pheromone,
            crate::Kind::Mesh => Self::Mesh,
        }
    }
}

impl From<crate::Problem> for splitting::Problem {
    fn from(problem: crate::Problem) -> Self {
        Self {
            source: problem.source,
            line: problem.line,
            message: problem.message,
        }
    }
}

bindings::export!(Component with_types_in bindings);
