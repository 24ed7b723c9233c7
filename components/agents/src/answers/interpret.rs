//! Decides what a message asks for: by the grammar, then by keywords, then by the classifier.
//! Each function fails with the evidence that it lacks, so the host gathers only what is needed.

use super::limits::{cannot, has_cue, objection};
use super::scope::Scope;
use super::search::is_about_target;
use super::text::{Words, is_in, plain};
use super::vocabulary::{CALL, FIRST_PERSON, may_be_name};
use super::{guides, keywords, lookups, matches, spending, totals};
use crate::bindings::answering::{Evidence, Lookup, Need, Source, Step};
use crate::inquiry::{Inquiry, Permission, inquire};
use crate::model_name::is_model_name;
use crate::operation::{CONSUMERS_DEFAULT, Message, Operation};
use crate::usage::unclear;

/// The same for an agent that does not exist and one that is hidden from the caller.
const NO_AGENT: &str =
    "You named no agent that you can see. Check the name in `kgents agents list`";

/// Returns the host's next step for `message`.
pub fn interpret(message: &Message, evidence: &Evidence) -> Step {
    let agent = message.agent.as_str();
    let is_inquiry = matches!(agent, "n-gent" | "t-gent");
    if is_inquiry && let Some(id) = keywords::request_to_explain(&message.text) {
        return Step::LookUp(Lookup {
            topic: "explain-request".to_owned(),
            subject: id,
            source: Source::Nothing,
        });
    }
    let parsed = if is_inquiry {
        let unknown = || cannot_tell(agent);
        inquire(agent, &message.text).map_or_else(unknown, Step::Inquire)
    } else {
        crate::plan(message).map_or_else(Step::Unclear, Step::Run)
    };
    let is_command = matches!(
        parsed,
        Step::Run(Operation::Allocate(_) | Operation::Settle(_))
    );
    if is_command || agent == "echo" || !is_inquiry && message.data.is_some() {
        return parsed;
    }
    let words = Words::of(&message.text);
    let is_search = matches!(parsed, Step::Run(Operation::Find(_))) && words.asks_who_can();
    if is_search && !words.has(CALL) {
        return search_for_task(&message.text);
    }
    let known = match known_names(agent, &words, &parsed, evidence) {
        Ok(known) => known,
        Err(need) => return Step::Need(need),
    };
    let question = Question {
        agent,
        text: &message.text,
        words: words.with_names(&known),
        known,
        parsed: &parsed,
        evidence,
    };
    let revised = match agent {
        "b-gent" => question.revise_budget(),
        "l-gent" => question.revise_library(is_search),
        _ => question.revise_inquiry(),
    };
    revised.map_or_else(Step::Need, |revised| revised.unwrap_or(parsed))
}

fn cannot_tell(agent: &str) -> Step {
    let message = format!("{agent} cannot answer this: the question is unclear");
    Step::Unclear(unclear(message, &[]))
}

fn search_for_task(text: &str) -> Step {
    Step::Run(Operation::Find(matches::task(text.trim()).to_owned()))
}

/// Returns the visible agents that the question names, or for b-gent the accounts.
fn known_names(
    agent: &str,
    words: &Words,
    parsed: &Step,
    evidence: &Evidence,
) -> Result<Vec<String>, Need> {
    if agent == "b-gent" {
        let need = || Need::Accounts(words.possible_names());
        let mut accounts = evidence.accounts.clone().ok_or_else(need)?;
        accounts.retain(|name| name != totals::MESH_ACCOUNT);
        return Ok(accounts);
    }
    evidence.agents.clone().ok_or_else(|| {
        let mut names = words.possible_names();
        names.extend(match parsed {
            Step::Run(Operation::Describe(name)) => Some(name.clone()),
            Step::Inquire(Inquiry::Permission(permission)) => Some(permission.resource.clone()),
            _ => None,
        });
        Need::Agents(names)
    })
}

struct Question<'a> {
    agent: &'a str,
    text: &'a str,
    words: Words,
    /// See [`known_names`]. A hidden agent's name is an ordinary word.
    known: Vec<String>,
    /// The grammar's result.
    parsed: &'a Step,
    evidence: &'a Evidence,
}

// INVARIANT: no operation that keywords or the classifier choose changes anything.
impl Question<'_> {
    /// Returns a better step for a message to b-gent, if there is one.
    fn revise_budget(&self) -> Result<Option<Step>, Need> {
        let words = &self.words;
        // A faulty command must get its error.
        if matches!(self.parsed, Step::Unclear(_)) && words.is_command() {
            return Ok(None);
        }
        let revised = match self.by_keywords() {
            None if !self.is_certain()? => self.budget_skill()?,
            step => step,
        };
        let step = revised.as_ref().unwrap_or(self.parsed);
        let revised = spending::about_user(step, self.text, words).or(revised);
        Ok(match revised.as_ref().unwrap_or(self.parsed) {
            Step::Run(operation) => spending::refusal(operation, words, self.scope()).or(revised),
            _ => revised,
        })
    }

    fn budget_skill(&self) -> Result<Option<Step>, Need> {
        let scope = self.scope();
        let is_own = self.words.has(FIRST_PERSON) && (scope.is_own || !scope.has_name());
        // The grammar may have taken a word of the vocabulary for a name.
        let is_misread = match self.parsed {
            Step::Run(Operation::Balance(Some(name))) => !may_be_name(name),
            _ => false,
        };
        Ok(match self.skill()? {
            Some("my-spending") if is_own => self.look_up("my-spending"),
            Some("balance" | "my-spending") => {
                spending::balance(&scope, &self.words).map(Step::Run)
            }
            Some("top-consumers") => Some(Step::Run(Operation::TopConsumers(CONSUMERS_DEFAULT))),
            skill => skill.and_then(|skill| self.look_up(skill)).or_else(|| {
                let balance = spending::balance(&scope, &self.words);
                balance.filter(|_| is_misread).map(Step::Run)
            }),
        })
    }

    /// Returns a better step for a message to l-gent, if there is one.
    fn revise_library(&self, is_search: bool) -> Result<Option<Step>, Need> {
        let words = &self.words;
        let scope = self.scope();
        let agent = scope.names().find(|name| self.is_known(name));
        if is_search {
            let is_access = agent.is_some_and(|agent| words.has_pair(CALL, agent))
                || scope.caller.is_some() && words.has("agents");
            return Ok(Some(if is_access {
                cannot(self.agent, "t-gent tells who may call which agent")
            } else {
                search_for_task(self.text)
            }));
        }
        if let Step::Run(Operation::Describe(name)) = self.parsed
            && let Some(agent) = agent.filter(|agent| agent != name && agent.starts_with(&**name))
            && keywords::topic(self.agent, words, &scope).is_none()
        {
            return Ok(Some(Step::Run(Operation::Describe(agent.to_owned()))));
        }
        if let Some(step) = self.by_keywords() {
            return Ok(Some(step));
        }
        if self.is_certain()? {
            return Ok(None);
        }
        let chosen = match self.skill()? {
            Some("list-agents") if !scope.has_name() && self.is_about_no_task()? => {
                let why = objection("list-agents", words, &scope);
                let all = Step::Run(Operation::ListAgents);
                Some(why.map_or(all, |why| cannot(self.agent, &why)))
            }
            skill => skill.and_then(|skill| self.look_up(skill)),
        };
        Ok(chosen.or_else(|| self.instead_of_search(agent, &scope)))
    }

    fn is_about_no_task(&self) -> Result<bool, Need> {
        Ok(!self.evidence.is_routable.ok_or(Need::IsRoutable)?)
    }

    /// The grammar takes any other text for a task. A question about an agent is none.
    fn instead_of_search(&self, agent: Option<&str>, scope: &Scope<'_>) -> Option<Step> {
        let words = &self.words;
        let is_question =
            words.starts_with("who why when where how what which did does was has is");
        if !matches!(self.parsed, Step::Run(Operation::Find(_)))
            || !is_question
            || scope.condition.is_some()
            || scope.strays.len() > 1
        {
            return None;
        }
        match agent {
            Some(agent) if words.has("there exist exists registered") => {
                Some(Step::Run(Operation::Describe(agent.to_owned())))
            }
            Some(agent) => {
                let why = format!(
                    "it knows only the description, tools and health of `{agent}`. Ask n-gent about \
                     calls and t-gent about access, or see `kgents agents show {agent}`"
                );
                Some(cannot(self.agent, &why))
            }
            None if words.has("agents") && !words.iter().any(may_be_name) => {
                Some(cannot_tell(self.agent))
            }
            None => None,
        }
    }

    /// Returns a better step for a question to n-gent or t-gent, if there is one.
    fn revise_inquiry(&self) -> Result<Option<Step>, Need> {
        if self.is_certain()? {
            return Ok(None);
        }
        let chosen = match self.by_keywords() {
            None => self.skill()?.and_then(|skill| self.look_up(skill)),
            step => step,
        };
        Ok(chosen.or_else(|| Some(cannot_tell(self.agent))))
    }

    /// The grammar tolerates unknown words in questions, so it may take one for a name.
    fn is_certain(&self) -> Result<bool, Need> {
        let words = &self.words;
        let scope = self.scope();
        let is_whole = |parts: &[&str]| {
            let parts = parts.concat().to_lowercase();
            let mut names = scope.names().chain(scope.condition);
            names.all(|name| parts.contains(name))
        };
        Ok(match self.parsed {
            Step::Unclear(_) if matches!(self.agent, "n-gent" | "t-gent") => false,
            Step::Unclear(_) => {
                words.has_digit() || words.has("least lowest fewest") || words.is_command()
            }
            Step::Run(Operation::Balance(None)) => !words.has(FIRST_PERSON),
            Step::Run(Operation::Balance(Some(name))) => {
                let is_name = scope.names().any(|named| named == name);
                is_name || self.is_known(name) || words.marks_as_account(name) && may_be_name(name)
            }
            Step::Run(Operation::Describe(name)) => {
                words.starts_with("describe") || self.is_known(name)
            }
            Step::Run(Operation::Find(_)) => false,
            Step::Run(Operation::ListAgents) => !words.starts_with("is are") || words.has("there"),
            Step::Inquire(Inquiry::Task(id)) => may_be_name(&id.to_lowercase()),
            Step::Inquire(Inquiry::Activity(name)) => {
                let is_activity = words.has("do done doing") || words.has_pair("activity", "of");
                let is_name = scope.has_name() || words.has("user agent");
                is_activity && is_name && is_whole(&[name])
            }
            Step::Inquire(Inquiry::Permission(permission)) => {
                let Permission {
                    principal,
                    action,
                    resource,
                } = permission;
                let principal = principal.as_deref().unwrap_or_default();
                let is_anyone = is_in("anyone anybody everyone everybody someone we", principal);
                let is_named = self.is_known(resource)
                    || !is_in("invoke list", action)
                    || may_be_name(resource);
                let need = || Need::IsAction(action.clone());
                self.evidence.is_action.ok_or_else(need)?
                    && (words.starts_with("may can could is am") || self.is_known(resource))
                    && !is_anyone
                    && is_named
                    && is_whole(&[principal, " ", action, " ", resource])
            }
            _ => true,
        })
    }

    fn by_keywords(&self) -> Option<Step> {
        self.look_up(keywords::topic(self.agent, &self.words, &self.scope())?)
    }

    /// Returns the lookup, or why it does not fit the question. Returns `None` for a skill that only
    /// the grammar serves.
    fn look_up(&self, topic: &str) -> Option<Step> {
        let words = &self.words;
        let mut scope = self.scope();
        if self.agent != "b-gent" || topic == "model-cost" {
            scope.settle_subject(is_about_target(topic, words));
        }
        // In "which tools does planner use?" the agent has the place of a caller.
        if is_in("list-tools mesh-health", topic) && scope.target.is_none() {
            scope.target = scope.caller.take_if(|name| self.is_known(name));
        }
        let is_guide = guides::guide(topic).is_some();
        let target = scope.target.filter(|_| !is_guide);
        let source = lookups::source(topic, words, target)?;
        let permission = self.permission(&scope).filter(|_| topic == "list-access");
        let topic = if permission.is_some() {
            "explain"
        } else {
            topic
        };
        if let Some(why) = objection(topic, words, &scope) {
            return Some(cannot(self.agent, &why));
        }
        let is_model = |name: &&str| !is_guide && is_model_name(name) && !self.is_known(name);
        if let Some(model) = scope.names().find(is_model) {
            let why = format!(
                "it has no answers about one model. See `kgents audit search --target model:{}`",
                plain(model)
            );
            return Some(cannot(self.agent, &why));
        }
        if target.is_some_and(|name| !self.is_known(name)) {
            return Some(cannot(self.agent, NO_AGENT));
        }
        let lookup = Step::LookUp(Lookup {
            topic: topic.to_owned(),
            subject: target.map(str::to_owned),
            source,
        });
        Some(permission.map_or(lookup, |found| Step::Inquire(Inquiry::Permission(found))))
    }

    /// The question for the policies, if it has one caller and a whole agent.
    fn permission(&self, scope: &Scope<'_>) -> Option<Permission> {
        let is_whole = scope.tool.is_none() && !self.words.has("tools");
        let has_caller = scope.caller.is_some() || scope.is_own;
        let target = scope.target.filter(|_| is_whole && has_caller)?;
        Some(Permission {
            principal: scope.caller.map(str::to_owned),
            action: "invoke".to_owned(),
            resource: target.to_owned(),
        })
    }

    /// The classifier's choice, unless the question has no word of that topic.
    fn skill(&self) -> Result<Option<&str>, Need> {
        let skill = self.evidence.skill.as_ref().ok_or(Need::Skill)?.as_deref();
        Ok(skill.filter(|skill| has_cue(skill, &self.words, &self.scope())))
    }

    fn scope(&self) -> Scope<'_> {
        Scope::of(&self.words, &self.known)
    }

    fn is_known(&self, name: &str) -> bool {
        self.known.iter().any(|known| known == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Interprets `text` in a mesh with the agent `parrot` and the account `sales`.
    fn outcome(agent: &str, text: &str, skill: &str) -> String {
        let message = Message {
            agent: agent.into(),
            text: text.into(),
            data: None,
        };
        let mut evidence = Evidence {
            agents: None,
            accounts: None,
            is_action: None,
            skill: None,
            is_routable: None,
        };
        let only = |names: Vec<String>, known| {
            names
                .into_iter()
                .find(|name| name == known)
                .into_iter()
                .collect()
        };
        loop {
            let is_new = match interpret(&message, &evidence) {
                Step::Need(Need::Agents(names)) => {
                    evidence.agents.replace(only(names, "parrot")).is_none()
                }
                Step::Need(Need::Accounts(names)) => {
                    evidence.accounts.replace(only(names, "sales")).is_none()
                }
                Step::Need(Need::IsAction(name)) => {
                    evidence.is_action.replace(name == "invoke").is_none()
                }
                Step::Need(Need::Skill) => evidence.skill.replace(Some(skill.into())).is_none(),
                Step::Need(Need::IsRoutable) => evidence.is_routable.replace(false).is_none(),
                Step::LookUp(lookup) => return format!("{} {:?}", lookup.topic, lookup.subject),
                step => return format!("{step:?}"),
            };
            assert!(is_new, "{text}: evidence was requested twice");
        }
    }

    #[test]
    fn the_grammar_decides_first_then_keywords_then_the_classifier() {
        for (agent, text, skill, expected) in [
            ("echo", "show all budgets", "echo", "Echo"),
            (
                "b-gent",
                "allocate 5 tokens to budgets",
                "my-spending",
                "Allocate",
            ),
            (
                "b-gent",
                "allocate some tokens to sales",
                "balance",
                "Unclear",
            ),
            ("b-gent", "show all budgets", "balance", "list-budgets"),
            (
                "b-gent",
                "how much have I spent?",
                "my-spending",
                "my-spending",
            ),
            (
                "b-gent",
                "how is sales?",
                "balance",
                "Balance(Some(\"sales\"))",
            ),
            ("b-gent", "more for sales", "allocate", "Unclear"),
            (
                "l-gent",
                "tools of parrot",
                "find",
                "list-tools Some(\"parrot\")",
            ),
            ("l-gent", "tools of hidden", "list-tools", "named no agent"),
            ("l-gent", "anything around?", "list-agents", "ListAgents"),
            ("n-gent", "activity of bob", "recent-activity", "Activity"),
            ("n-gent", "number of calls", "trail", "call-counts"),
            ("n-gent", "hello", "trail", "Unclear"),
            (
                "t-gent",
                "may eve call parrot?",
                "last-denial",
                "Permission",
            ),
            ("t-gent", "can I get keys?", "create-key", "create-key"),
        ] {
            let found = outcome(agent, text, skill);
            assert!(found.contains(expected), "{text}: {found}");
        }
    }

    #[test]
    fn a_question_about_a_user_is_about_nobody_else() {
        for (text, user) in [
            (
                "how many tokens does ada@example.com have left?",
                "ada@example.com",
            ),
            (
                "balance of Bob.O'Neil+ci@Example.com",
                "bob.o'neil+ci@example.com",
            ),
            ("what is 7of9@example.com's budget?", "7of9@example.com"),
            ("how many tokens does build_20 have left?", "build_20"),
            ("how much has josé spent?", "josé"),
            ("balance of users/ada", "users/ada"),
            ("balance of users/ada@example.com", "ada@example.com"),
        ] {
            let expected = Step::Run(Operation::Balance(Some(user.into())));
            for skill in ["my-spending", "balance", "top-consumers"] {
                assert_eq!(outcome("b-gent", text, skill), format!("{expected:?}"));
            }
        }
        for (text, skill, expected) in [
            ("balance of a@b.c and d@e.f", "balance", "which user?"),
            ("allocate 5 tokens to ada@example.com", "balance", "Unclear"),
            (
                "how do I set a budget for a@b.c?",
                "set-budget",
                "set-budget",
            ),
        ] {
            let found = outcome("b-gent", text, skill);
            assert!(found.contains(expected), "{text}: {found}");
        }
    }
}
