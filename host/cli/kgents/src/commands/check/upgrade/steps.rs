//! The upgrade steps that a mesh folder can show, each with its condition. Pure.

use kgents_config::delegation::Charge;
use kgents_config::folder::POLICIES;
use kgents_config::{Budget, Card};
use kgents_engine::deciders::policy::{EntityType, Statement};
use kgents_mesh::reflexes::KnownNames;
use kgents_types::caller::{KUBERNETES_PREFIX, display_name};

use super::Facts;

const MESH_ACCOUNT: &str = "mesh";

/// A changed default.
pub(super) struct Step {
    /// The step's heading in CHANGELOG.md.
    pub title: &'static str,
    pub advice: &'static str,
    /// Returns the files, settings, Budgets or agents that the change affects.
    pub affected: fn(&Facts<'_>) -> Vec<String>,
}

pub(super) const STEPS: [Step; 19] = [
    Step {
        title: "A user's `forbid` applies through agents",
        advice: "to stop only her direct calls, add `unless { context has via }`",
        affected: forbids_of_users,
    },
    Step {
        title: "What agents spend for a user counts towards her limit",
        advice: "raise users' limits by what their agents spend, and under a cost limit give the agents' models prices",
        affected: limits_of_users,
    },
    Step {
        title: "The chart turns on `delegation.enforce`",
        advice: "give users access to the agents and tools that their agents call",
        affected: |facts| {
            let mesh = &facts.config.mesh;
            let is_affected = mesh.kubernetes.is_some() && !mesh.delegation.enforce;
            setting("delegation.enforce", is_affected)
        },
    },
    Step {
        title: "An agent's model call needs no permit of its user",
        advice: "to keep a user from a model through agents, write a `forbid`",
        affected: |facts| {
            let mesh = &facts.config.mesh;
            let is_affected = mesh.delegation.enforce && !mesh.providers.is_empty();
            setting("delegation.enforce", is_affected)
        },
    },
    Step {
        title: "A Budget without `parent` is within `mesh`",
        advice: "raise the limits of `mesh`, or add `separate: true` after the upgrade",
        affected: budgets_outside_mesh,
    },
    Step {
        title: "Hosted tools reserve their usage",
        advice: "raise the budgets of callers that search in parallel",
        affected: providers_with_hosted_tools,
    },
    Step {
        title: "The usage of your own agents counts in full",
        advice: "if one call can use more than `limits.claim_tokens`, raise its callers' budgets",
        affected: own_agents,
    },
    Step {
        title: "Tenants share the cost limit of `mesh`",
        advice: "to give a namespace money of its own, set `cost` in its share",
        affected: shares_without_cost,
    },
    Step {
        title: "An email address matches its user",
        advice: "review these, because they have not applied to her single sign-on",
        affected: addresses,
    },
    Step {
        title: "A login name stays with its first account",
        advice: "when the issuer reassigns a name, use `kgents access readmit-user --new-owner`",
        affected: |facts| {
            // Without a token, the account's id is taken to be `sub`.
            let is_reusable = |claim| kgents_identity::account("", claim).has_reusable_name;
            let oauth = facts.config.mesh.oauth.as_ref();
            let is_affected = oauth.is_some_and(|oauth| is_reusable(oauth.subject.as_str()));
            setting("oauth.subject", is_affected)
        },
    },
    Step {
        title: "A reflex that denies a group also denies unknown groups",
        advice: "rebuild the compiled rules that read `request.groups`",
        affected: rules_about_groups,
    },
    Step {
        title: "The users of a public issuer are not in `everyone`",
        advice: "set `oauth.required_claims`, or grant those users access by name",
        affected: |facts| {
            let oauth = facts.config.mesh.oauth.as_ref();
            let is_public = oauth.is_some_and(|oauth| oauth.missing_restriction().is_some());
            setting("oauth.issuer", is_public)
        },
    },
    Step {
        title: "An agent whose card was deleted cannot call",
        advice: "if it once had a card and should still call, run `kgents agents remove NAME --keep-access`",
        affected: |facts| {
            facts
                .stored
                .cardless
                .iter()
                .map(|name| agent(name))
                .collect()
        },
    },
    Step {
        title: "London and Zurich are not in the EU",
        advice: "move EU data to a region in the EU, or rename a region that is in it",
        affected: misleading_regions,
    },
    Step {
        title: "A listener with a certificate refuses plain HTTP from other machines",
        advice: "move their clients, proxies and gateways, and `public_url`, to `https`",
        affected: |facts| {
            let tls = &facts.config.mesh.tls;
            setting(
                "tls.certificate",
                tls.certificate.is_some() && !tls.required,
            )
        },
    },
    Step {
        title: "An address gets a masked value only at its own host",
        advice: "add the other hosts that need the values to the rule's `restore_at`",
        affected: |facts| rules_with(facts, |text| text.contains("restore")),
    },
    Step {
        title: "Token IDs do not pass a rule on the text",
        advice: "have clients send text; in LangChain, set `check_embedding_ctx_length=False`",
        affected: |facts| {
            rules_with(facts, |text| {
                let denies = text.contains("deny") && text.contains("request.text");
                text.contains("models") && (denies || text.contains("redact"))
            })
        },
    },
    Step {
        title: "Each user has her own process of a local MCP server",
        advice: "set `shared: true` if the server has no state, or can run only once",
        affected: programs,
    },
    Step {
        title: "A local MCP server is confined, and starts in an empty folder",
        advice: "move its files from the mesh folder into a subfolder, and name that in `cwd`",
        affected: programs,
    },
];

/// The actions, and their group, that are checked along a chain.
const CALL_ACTIONS: [&str; 8] = [
    "use",
    "list",
    "route",
    "invoke",
    "read-task",
    "cancel-task",
    "ask",
    "infer",
];

fn setting(key: &str, is_affected: bool) -> Vec<String> {
    Vec::from_iter(is_affected.then(|| format!("`{key}` in mesh.yaml")))
}

fn misleading_regions(facts: &Facts<'_>) -> Vec<String> {
    let mesh = &facts.config.mesh;
    let of_providers = mesh.providers.values().map(|provider| &provider.region);
    let regions = of_providers.chain([&mesh.region]).flatten();
    regions
        .map(|region| region.get())
        .filter(|region| kgents_region::is_misleading(region))
        .map(|region| format!("the region `{region}` in mesh.yaml"))
        .collect()
}

fn programs(facts: &Facts<'_>) -> Vec<String> {
    let programs = kgents_config::exposure::programs(&facts.config.cards);
    programs.map(|(_, name, _)| agent(&name)).collect()
}

fn budget(budget: &Budget) -> String {
    format!("Budget `{}`", budget.spec.account.get())
}

fn agent(name: &str) -> String {
    format!("agent `{name}`")
}

fn file_of(policy: &Statement) -> String {
    format!("{POLICIES}/{}", policy.source)
}

/// Whether a policy is a `forbid` or needs approval, and is enforced.
fn restricts(policy: &Statement) -> bool {
    let text = policy.text.replace(r"\\", "").replace(r#"\""#, "");
    let code: Vec<&str> = text.split('"').step_by(2).collect();
    let code = code.join(" ");
    let has = |wanted| {
        let mut words =
            code.split(|character: char| !character.is_alphanumeric() && character != '@');
        words.any(|word| word == wanted)
    };
    (has("forbid") || has("@approval")) && !has("@shadow")
}

fn forbids_of_users(facts: &Facts<'_>) -> Vec<String> {
    if facts.config.mesh.delegation.enforce {
        return Vec::new();
    }
    let is_affected = |policy: &&Statement| {
        let is_call = |action: &String| CALL_ACTIONS.contains(&action.as_str());
        matches!(policy.principal.entity_type, None | Some(EntityType::User))
            && (policy.actions.is_empty() || policy.actions.iter().any(is_call))
            && restricts(policy)
    };
    let policies = facts.policies.iter();
    policies.filter(is_affected).map(file_of).collect()
}

fn parent_of(budget: &Budget) -> Option<&str> {
    budget.spec.parent.as_ref().map(|parent| parent.get())
}

/// An account without `user` is that of the user with its name, if there is one.
fn limits_of_users(facts: &Facts<'_>) -> Vec<String> {
    let config = facts.config;
    if config.mesh.delegation.charge == Charge::Origin {
        return Vec::new();
    }
    let registered = &facts.stored.registered;
    let agents = KnownNames::in_folder(config, Some(registered.clone())).agents();
    let agents = agents.as_ref().unwrap_or(registered);
    let is_affected = |one: &&Budget| {
        let account = one.spec.account.get();
        let mut parents = config.budgets.iter().filter_map(parent_of);
        let may_be_users = account != MESH_ACCOUNT
            && !agents.iter().any(|name| name == account)
            && !parents.any(|parent| parent == account);
        one.spec.user.is_some() || one.spec.per_user.is_some() || may_be_users
    };
    let budgets = config.budgets.iter();
    budgets.filter(is_affected).map(budget).collect()
}

fn budgets_outside_mesh(facts: &Facts<'_>) -> Vec<String> {
    let budgets = &facts.config.budgets;
    let find = |account: &str| budgets.iter().find(|one| one.spec.account.get() == account);
    // The folder is valid, so its parents have no cycle.
    let above = std::iter::successors(find(MESH_ACCOUNT), |one| find(parent_of(one)?));
    let Some(top) = above.last() else {
        return Vec::new();
    };
    let is_affected = |one: &&Budget| {
        one.spec.parent.is_none() && !one.spec.separate && one.spec.account != top.spec.account
    };
    budgets.iter().filter(is_affected).map(budget).collect()
}

fn providers_with_hosted_tools(facts: &Facts<'_>) -> Vec<String> {
    let is_hosted = |feature: &String| {
        let names = ["tools", "web_search_options", "mcp_servers", "*"];
        names.iter().any(|name| feature.starts_with(name))
    };
    let providers = facts.config.mesh.providers.iter();
    providers
        .flat_map(|(name, provider)| {
            let key = format!("providers.{}", name.get());
            setting(&key, provider.features.keys().any(is_hosted))
        })
        .collect()
}

fn own_agents(facts: &Facts<'_>) -> Vec<String> {
    let config = facts.config;
    // A running mesh lists the folder's agents too.
    let in_folder = KnownNames::in_folder(config, Some(Vec::new())).agents();
    let in_folder = in_folder.unwrap_or_default();
    let registered = facts.stored.registered.iter();
    let registered = registered.filter(|name| !in_folder.contains(name));
    let cards = config.cards.iter().map(|card| match card {
        Card::File { path, .. } => path.display().to_string(),
        Card::Url(_) => "`agents` in mesh.yaml".to_owned(),
    });
    cards.chain(registered.map(|name| agent(name))).collect()
}

fn shares_without_cost(facts: &Facts<'_>) -> Vec<String> {
    let Some(kubernetes) = &facts.config.mesh.kubernetes else {
        return Vec::new();
    };
    let mut places = setting("kubernetes.share", kubernetes.share.cost.is_none());
    for (namespace, share) in &kubernetes.shares {
        let key = format!("kubernetes.shares.{}", namespace.get());
        places.extend(setting(&key, share.cost.is_none()));
    }
    places
}

fn addresses(facts: &Facts<'_>) -> Vec<String> {
    let names_address = |policy: &&Statement| {
        let mut rests = policy.text.split(r#"User::""#).skip(1);
        rests.any(|rest| rest.split('"').next().is_some_and(|id| id.contains('@')))
    };
    let policies = facts.policies.iter().filter(names_address);
    let oauth = facts.config.mesh.oauth.as_ref();
    let lacks_prefix = |one: &&Budget| {
        one.user().zip(oauth).is_some_and(|(user, oauth)| {
            display_name(&user).contains('@')
                && !user.starts_with(&oauth.prefix)
                && !user.starts_with(KUBERNETES_PREFIX)
        })
    };
    let budgets = facts.config.budgets.iter().filter(lacks_prefix);
    policies.map(file_of).chain(budgets.map(budget)).collect()
}

/// Only single sign-on leaves groups unknown. A compiled rule does not show what it reads.
/// The rule files of a mesh with providers whose text shows the change.
fn rules_with(facts: &Facts<'_>, is_affected: fn(&str) -> bool) -> Vec<String> {
    let has_models = !facts.config.mesh.providers.is_empty();
    let rules = facts.reflexes.iter().filter(|rule| {
        has_models
            && is_affected(&String::from_utf8_lossy(
                rule.read.as_deref().unwrap_or_default(),
            ))
    });
    rules.map(|rule| rule.path.display().to_string()).collect()
}

fn rules_about_groups(facts: &Facts<'_>) -> Vec<String> {
    let mesh = &facts.config.mesh;
    if mesh.oauth.is_none() {
        return Vec::new();
    }
    let mut places = setting("reflexes.elsewhere", !mesh.reflexes.elsewhere.is_empty());
    for rule in &facts.reflexes {
        let text = String::from_utf8_lossy(rule.read.as_deref().unwrap_or_default());
        if rule.is_component || text.contains("request.groups") {
            places.push(rule.path.display().to_string());
        }
    }
    places
}
