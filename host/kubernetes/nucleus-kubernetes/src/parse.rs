//! Validates one resource with the parsers of the mesh folder, and converts it to what the
//! nucleus runs.

use kgents_budget::Budget;
use kgents_client::sync::{Content, Key, Problem};
use kgents_codecs::Card;
use kgents_config::read::parse_node;
use kgents_config::resources;
use kgents_config_yaml::{Mistake, Node};
use kgents_engine::deciders::policy::Source;
use kgents_learning::ExampleFile;
use kgents_pheromone_store::Declared;
use kgents_types::{Failure, Payload};

use crate::tenancy::Tenancy;

pub(crate) fn card(content: &Content, tenancy: Tenancy<'_>) -> Result<Card, Problem> {
    let Content::Document(document) = content else {
        return Err(not_a_document());
    };
    let card = Card::parse(Payload::of(document)).map_err(|failure| invalid(&failure))?;
    tenancy.check_card(&card)?;
    Ok(card)
}

pub(crate) fn policy(key: &Key, content: &Content) -> Result<Source, Problem> {
    let policy: resources::Policy = parse_node(node(content)?).map_err(invalid_fields)?;
    Ok(Source {
        name: key.name.clone(),
        text: policy.spec.cedar,
    })
}

pub(crate) fn budget(content: &Content, tenancy: Tenancy<'_>) -> Result<Budget, Problem> {
    let budget: resources::Budget = parse_node(node(content)?).map_err(invalid_fields)?;
    let account = budget.spec.account.get();
    tenancy.check_account(account)?;
    if tenancy.is_tenant() && (budget.spec.user.is_some() || budget.spec.per_user.is_some()) {
        let message = format!(
            "spec: users do not pay from a namespace's accounts; `user` and `perUser` belong in \
             the namespace `{}`",
            tenancy.settings.namespace
        );
        return Err(Problem::invalid(message));
    }
    if tenancy.is_tenant() && budget.spec.separate {
        let message =
            "spec.separate: a tenant's accounts are within its share; remove it".to_owned();
        return Err(Problem::invalid(message));
    }
    budget
        .check()
        .map_err(|error| Problem::invalid(format!("{}: {error}", error.field())))?;
    let mut budget = Budget {
        account: tenancy.qualify(account),
        ..budget.for_ledger()
    };
    budget.terms.owner = tenancy.is_tenant().then(|| tenancy.namespace.to_owned());
    if let Some(parent) = &mut budget.terms.parent {
        tenancy.check_account(parent)?;
        *parent = tenancy.qualify(parent);
    }
    Ok(budget)
}

pub(crate) fn examples(key: &Key, content: &Content) -> Result<ExampleFile, Problem> {
    kgents_config::examples::examples_from_node(&key.to_string(), node(content)?)
        .map_err(invalid_fields)
}

pub(crate) fn pheromone(
    content: &Content,
    created_ms: u64,
    tenancy: Tenancy<'_>,
) -> Result<Declared, Problem> {
    let pheromone: resources::Pheromone = parse_node(node(content)?).map_err(invalid_fields)?;
    let declared = pheromone
        .declared(created_ms)
        .map_err(|error| Problem::invalid(error.to_string()))?;
    Ok(Declared {
        source: tenancy.qualify(&declared.source),
        ..declared
    })
}

/// A failure's message and hint as the problem of an invalid resource.
pub(crate) fn invalid(failure: &Failure) -> Problem {
    Problem::invalid(match &failure.hint {
        Some(hint) => format!("{}; {hint}", failure.message),
        None => failure.message.clone(),
    })
}

fn node(content: &Content) -> Result<Node, Problem> {
    match content {
        Content::Document(document) => {
            Node::parse(&document.to_string()).map_err(|mistake| invalid_fields(vec![mistake]))
        }
        Content::Reflex { .. } => Err(not_a_document()),
    }
}

fn not_a_document() -> Problem {
    Problem::invalid("the controller sent a compiled reflex for another kind")
}

/// Reports only the fields: line numbers would refer to JSON that the user never wrote.
fn invalid_fields(mistakes: Vec<Mistake>) -> Problem {
    let line = |mistake: Mistake| Mistake { line: 0, ..mistake }.to_string();
    let lines: Vec<String> = mistakes.into_iter().map(line).collect();
    Problem::invalid(lines.join("; "))
}
