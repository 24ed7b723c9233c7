//! Decides what a message asks for: by the grammar, then by keywords, then by the classifier.
//! Each function fails with the evidence that it lacks, so the host gathers only what is needed.

use super::text::Words;
use super::{guides, keywords, matches, state, totals, trail};
use crate::bindings::answering::{EventOutcome, EventQuery, Evidence, Lookup, Need, Source, Step};
use crate::codes::ActionType;
use crate::inquiry::{Inquiry, inquire};
use crate::name::is_account;
use crate::operation::{CONSUMERS_DEFAULT, Message, Operation};
use crate::question::asks_only_balance;
use crate::token::{TEXT_BYTES_MAX, tokens};
use crate::usage::{unclear, unclear_to_budget_agent};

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
        inquire(agent, &message.text).map_or_else(
            || Step::Unclear(unclear("the question is unclear".to_owned(), &[])),
            Step::Inquire,
        )
    } else {
        crate::plan(message).map_or_else(Step::Unclear, Step::Run)
    };
    if agent == "echo" || !is_inquiry && message.data.is_some() {
        return parsed;
    }
    let words = Words::of(&message.text);
    if matches!(parsed, Step::Run(Operation::Find(_))) && words.asks_who_can() {
        let task = matches::task(message.text.trim());
        return Step::Run(Operation::Find(task.to_owned()));
    }
    let question = Question {
        agent,
        words,
        parsed: &parsed,
        evidence,
    };
    let revised = if is_inquiry {
        question.revise_inquiry()
    } else {
        question.revise_plan().map(|revised| {
            let step = revised.as_ref().unwrap_or(&parsed);
            question.about_user(step, &message.text).or(revised)
        })
    };
    revised.map_or_else(Step::Need, |revised| revised.unwrap_or(parsed))
}

struct Question<'a> {
    agent: &'a str,
    words: Words,
    /// The grammar's result.
    parsed: &'a Step,
    evidence: &'a Evidence,
}

impl Question<'_> {
    /// Returns a better step for a message to b-gent or l-gent, if there is one.
    fn revise_plan(&self) -> Result<Option<Step>, Need> {
        if !self.is_command()
            && let Some(step) = self.by_keywords()?
        {
            return Ok(Some(step));
        }
        if self.is_certain()? {
            return Ok(None);
        }
        // INVARIANT: no operation that the classifier chooses changes anything.
        let operation = match self.skill()? {
            Some("balance") => match self.accounts()? {
                [] if !self.words.has("team") => Some(Operation::Balance(None)),
                [account] => Some(Operation::Balance(Some(account.clone()))),
                _ => None,
            },
            Some("top-consumers") => Some(Operation::TopConsumers(CONSUMERS_DEFAULT)),
            Some("list-agents") => {
                let is_routable = self.evidence.is_routable.ok_or(Need::IsRoutable)?;
                (!is_routable).then_some(Operation::ListAgents)
            }
            Some(skill) => return self.look_up(skill),
            None => None,
        };
        Ok(operation.map(Step::Run))
    }

    /// Replaces `step` if a question about spending has a name that only a user can have, such as an
    /// email address. The grammar splits or rejects such a name, so `step` is about someone else.
    fn about_user(&self, step: &Step, text: &str) -> Option<Step> {
        let asks_balance = match step {
            _ if self.agent != "b-gent" => false,
            Step::Run(Operation::Balance(_)) => true,
            Step::LookUp(lookup) if matches!(lookup.source, Source::Spending) => true,
            Step::LookUp(lookup) if matches!(lookup.source, Source::Nothing) => false,
            _ => text.len() <= TEXT_BYTES_MAX && asks_only_balance(&tokens(text)),
        };
        let mut users = self.words.iter().filter(|word| {
            !is_account(word) && (word.contains(['@', '_']) || self.words.marks_as_account(word))
        });
        let user = users.next().filter(|_| asks_balance)?;
        let is_clear = user.len() <= TEXT_BYTES_MAX && users.all(|other| other == user);
        Some(if is_clear {
            Step::Run(Operation::Balance(Some(user.to_owned())))
        } else {
            Step::Unclear(unclear_to_budget_agent(
                "which user? Ask about one at a time",
            ))
        })
    }

    /// Returns a better step for a question to n-gent or t-gent, if there is one.
    fn revise_inquiry(&self) -> Result<Option<Step>, Need> {
        if self.is_certain()? {
            return Ok(None);
        }
        if let Some(step) = self.by_keywords()? {
            return Ok(Some(step));
        }
        // "activity of NAME" is certain only now: "number of calls" has the same form.
        let is_activity = matches!(self.parsed, Step::Inquire(Inquiry::Activity(_)));
        if is_activity && self.words.has("of") && !self.words.has("i we") {
            return Ok(None);
        }
        self.skill()?.map_or(Ok(None), |skill| self.look_up(skill))
    }

    /// Whether the message asks for a change, whatever keywords it has.
    fn is_command(&self) -> bool {
        match self.parsed {
            Step::Run(Operation::Allocate(_) | Operation::Settle(_)) => true,
            Step::Unclear(_) => self.words.is_command(),
            _ => false,
        }
    }

    /// The grammar tolerates unknown words in questions, so it may take one for a name.
    fn is_certain(&self) -> Result<bool, Need> {
        let words = &self.words;
        Ok(match self.parsed {
            Step::Unclear(_) if matches!(self.agent, "n-gent" | "t-gent") => false,
            Step::Unclear(_) => {
                words.has_digit() || words.has("least lowest fewest") || words.is_command()
            }
            Step::Run(Operation::Balance(None)) => !words.has("i my me mine myself"),
            Step::Run(Operation::Balance(Some(name))) => {
                words.marks_as_account(name) || self.accounts()?.contains(name)
            }
            Step::Run(Operation::Describe(name)) => {
                words.starts_with("describe") || self.agents()?.contains(name)
            }
            Step::Run(Operation::Find(_)) => false,
            Step::Run(Operation::ListAgents) => !words.starts_with("is are") || words.has("there"),
            Step::Inquire(Inquiry::Activity(_)) => words.has("do done doing") && !words.has("i we"),
            Step::Inquire(Inquiry::Permission(permission)) => {
                let need = || Need::IsAction(permission.action.clone());
                self.evidence.is_action.ok_or_else(need)?
                    && (words.starts_with("may can could is am")
                        || self.agents()?.contains(&permission.resource))
            }
            _ => true,
        })
    }

    fn by_keywords(&self) -> Result<Option<Step>, Need> {
        let has_subject = match self.agent {
            "b-gent" => self
                .accounts()?
                .iter()
                .any(|name| name != totals::MESH_ACCOUNT),
            _ => self.subject()?.is_some(),
        };
        let topic = keywords::topic(self.agent, &self.words, has_subject);
        topic.map_or(Ok(None), |topic| self.look_up(topic))
    }

    /// Returns `None` for a skill that only the grammar serves.
    fn look_up(&self, topic: &str) -> Result<Option<Step>, Need> {
        use EventOutcome::{Allowed, Denied, Failed};
        let subject = match topic {
            "list-tools" | "mesh-health" | "agent-callers" | "recent-activity" | "last-denial" => {
                self.subject()?.map(str::to_owned)
            }
            _ => None,
        };
        let query = |target, outcome, actions: &[ActionType]| EventQuery {
            target,
            outcome,
            actions: actions
                .iter()
                .filter_map(|action| action.name())
                .map(str::to_owned)
                .collect(),
        };
        let events =
            |outcome, actions| Source::Events(vec![query(subject.clone(), outcome, actions)]);
        let source = match topic {
            "my-spending" => Source::Spending,
            "list-tools" => Source::Tools(state::SERVERS_DETAILED_MAX),
            "mesh-health" => Source::Health,
            "pending-approvals" => Source::Approvals,
            "list-policies" => Source::Policies,
            "list-budgets" => Source::Budgets,
            "model-cost" => events(None, &[ActionType::Infer]),
            "call-counts" => events(None, &[ActionType::Invoke, ActionType::Infer]),
            "slowest-agents" => events(Some(Allowed), &[ActionType::Invoke]),
            "agent-callers" => events(None, &[ActionType::Invoke]),
            "recent-activity" => match trail::outcome_asked(&self.words) {
                None => events(
                    None,
                    &[
                        ActionType::Invoke,
                        ActionType::Infer,
                        ActionType::HoldCall,
                        ActionType::Register,
                        ActionType::Remove,
                    ],
                ),
                outcome => events(outcome, &[]),
            },
            "last-denial" => {
                let failed = self
                    .words
                    .has("fail fails failed failing")
                    .then_some(Failed);
                let outcomes = [Denied].into_iter().chain(failed);
                Source::Events(
                    outcomes
                        .map(|outcome| query(None, Some(outcome), &[]))
                        .collect(),
                )
            }
            _ if guides::guide(topic).is_some() => Source::Nothing,
            _ => return Ok(None),
        };
        Ok(Some(Step::LookUp(Lookup {
            topic: topic.to_owned(),
            subject,
            source,
        })))
    }

    fn skill(&self) -> Result<Option<&str>, Need> {
        Ok(self.evidence.skill.as_ref().ok_or(Need::Skill)?.as_deref())
    }

    /// Returns the last agent that the text names. A hidden agent's name is an ordinary word.
    fn subject(&self) -> Result<Option<&str>, Need> {
        let agents = self.agents()?;
        let mut others = self.words.iter().filter(|word| *word != self.agent);
        Ok(others.rfind(|word| agents.iter().any(|name| name == word)))
    }

    /// Returns the visible agents among the words and the name that the grammar found.
    fn agents(&self) -> Result<&[String], Need> {
        self.evidence.agents.as_deref().ok_or_else(|| {
            let parsed = match self.parsed {
                Step::Run(Operation::Describe(name)) => Some(name.as_str()),
                Step::Inquire(Inquiry::Permission(permission)) => Some(&*permission.resource),
                _ => None,
            };
            Need::Agents(self.words.iter().chain(parsed).map(str::to_owned).collect())
        })
    }

    /// Returns the visible accounts among the words.
    fn accounts(&self) -> Result<&[String], Need> {
        let need = || Need::Accounts(self.words.iter().map(str::to_owned).collect());
        self.evidence.accounts.as_deref().ok_or_else(need)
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
            ("l-gent", "tools of hidden", "list-tools", "list-tools None"),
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
