//! The rules that the callee's sidecar applies to a direct call.
//!
//! The caller's sidecar may have skipped its own, so those run here again: on a request before the
//! rules that guard the agent, and on a response after them.

use crate::inbound::Inbound;
use futures_util::future::BoxFuture;
use kgents_audit::ReflexMatch;
use kgents_codecs::card::declarations::SUBJECT_LABEL;
use kgents_ports::principal::Principal;
use kgents_ports::{
    Ending, InterceptedCall, Interceptor, LimitedCall, ResponseRules, RuleDenial, Throttled,
    Verdict,
};
use kgents_reflex_host::reflexes::Reflexes;
use kgents_types::{Call, Failure, Payload};
use tracing::debug;

impl Inbound {
    /// Denies a direct call that an honest sidecar would have relayed.
    fn needs_nucleus(&self, caller: &Principal) -> Option<RuleDenial> {
        let replica = &self.replica;
        let charges_origin = || {
            let settings = replica.settings.load();
            let delegation = settings.as_ref().map(|settings| settings.delegation);
            caller.chain().is_some() && delegation.is_some_and(|own| own.charges_origin)
        };
        let own = replica.agents.own();
        let reflex = if self.lacks_policies_of(caller) || charges_origin() {
            "delegation".into()
        } else if own.is_some_and(|own| own.card.labels.contains_key(SUBJECT_LABEL)) {
            "data-subject".into()
        } else {
            replica.rules.refusing_direct_calls(caller)?.into()
        };
        debug!(%reflex, "refusing a direct call: a rule runs only in the nucleus");
        Some(RuleDenial {
            reflex,
            reason: "it runs only in the nucleus, so the call must go there".to_owned(),
        })
    }

    /// Runs the caller's request rules, and then the agent's.
    fn run_both(
        &self,
        seen: &InterceptedCall<'_>,
        run: impl Fn(&Reflexes, &InterceptedCall<'_>) -> Verdict,
    ) -> Verdict {
        let rules = &self.replica.rules;
        let mut repeated = run(&rules.repeated, seen);
        if repeated.refused.is_some() {
            return repeated;
        }
        let changed = repeated.changed.filter(|changed| **changed != *seen.call);
        let Some(changed) = changed else {
            // The caller's event already has what these rules matched.
            return run(&rules.inbound, seen);
        };
        debug!("applied rules that the caller's sidecar has skipped");
        let call = &*changed;
        let mut verdict = run(&rules.inbound, &InterceptedCall { call, ..*seen });
        repeated.matches.append(&mut verdict.matches);
        Verdict {
            changed: verdict.changed.or(Some(changed)),
            matches: repeated.matches,
            ..verdict
        }
    }
}

impl Interceptor for Inbound {
    fn run_pre_route_rules(&self, seen: &InterceptedCall<'_>) -> Verdict {
        match self.needs_nucleus(seen.who) {
            None => self.run_both(seen, Reflexes::run_pre_route_rules),
            Some(denial) => denial.into(),
        }
    }

    fn run_post_route_rules(
        &self,
        seen: &InterceptedCall<'_>,
        agent: &str,
        skill: Option<String>,
    ) -> Verdict {
        self.run_both(seen, |reflexes, seen| {
            reflexes.run_post_route_rules(seen, agent, skill.clone())
        })
    }

    fn needs_skill(&self, who: &Principal, call: &Call, agent: &str) -> bool {
        let rules = &self.replica.rules;
        rules.repeated.needs_skill(who, call, agent) || rules.inbound.needs_skill(who, call, agent)
    }

    fn needs_tool(&self, who: &Principal, call: &Call, agent: &str) -> bool {
        let rules = &self.replica.rules;
        rules.repeated.needs_tool(who, call, agent) || rules.inbound.needs_tool(who, call, agent)
    }

    fn response_rules(
        &self,
        seen: &InterceptedCall<'_>,
        agent: Option<&str>,
    ) -> Option<Box<dyn ResponseRules>> {
        let rules = &self.replica.rules;
        let own = rules.inbound.response_rules(seen, agent);
        match rules.repeated.response_rules(seen, agent) {
            Some(repeated) => Some(Box::new(BothResponseRules { own, repeated })),
            None => own,
        }
    }

    fn check_rate_limit(&self, call: LimitedCall<'_>, caller: &Principal) -> Result<(), Throttled> {
        let rules = &self.replica.rules;
        rules
            .repeated
            .check_rate_limit_with(&rules.inbound, call, caller)
    }

    fn replenish(&self, throttled: &Throttled) -> Option<BoxFuture<'_, bool>> {
        self.leases.more_permits(throttled)
    }
}

/// The agent's response rules, followed by the caller's.
struct BothResponseRules {
    own: Option<Box<dyn ResponseRules>>,
    repeated: Box<dyn ResponseRules>,
}

impl BothResponseRules {
    fn push_to_repeated(&mut self, events: Vec<Payload>) -> Result<Vec<Payload>, RuleDenial> {
        let mut passed = Vec::with_capacity(events.len());
        for event in events {
            passed.extend(self.repeated.push(event)?);
        }
        Ok(passed)
    }
}

impl ResponseRules for BothResponseRules {
    fn push(&mut self, event: Payload) -> Result<Vec<Payload>, RuleDenial> {
        let Some(own) = &mut self.own else {
            return self.repeated.push(event);
        };
        let events = own.push(event)?;
        self.push_to_repeated(events)
    }

    fn end(&mut self, last: Option<Payload>, ending: Ending) -> Result<Vec<Payload>, RuleDenial> {
        let Some(own) = &mut self.own else {
            return self.repeated.end(last, ending);
        };
        let has_last = last.is_some();
        let mut events = own.end(last, ending)?;
        let last = events.pop_if(|_| has_last);
        let mut events = self.push_to_repeated(events)?;
        events.extend(self.repeated.end(last, ending)?);
        Ok(events)
    }

    fn fail(&mut self, mut failure: Failure, ending: Ending) -> Result<Failure, RuleDenial> {
        if let Some(own) = &mut self.own {
            failure = own.fail(failure, ending)?;
        }
        self.repeated.fail(failure, ending)
    }

    fn filter(&mut self, mut document: Payload) -> Result<Payload, RuleDenial> {
        if let Some(own) = &mut self.own {
            document = own.filter(document)?;
        }
        self.repeated.filter(document)
    }

    fn is_guarded(&self) -> bool {
        self.repeated.is_guarded() || self.own.as_ref().is_some_and(|own| own.is_guarded())
    }

    fn into_matches(self: Box<Self>) -> Vec<ReflexMatch> {
        let mut matches = self.own.map_or_else(Vec::new, ResponseRules::into_matches);
        for mut found in self.repeated.into_matches() {
            // The caller's event gets the other actions.
            let is_change = |action: &String| matches!(action.as_str(), "redact" | "deny");
            found.actions.retain(is_change);
            matches.extend((!found.actions.is_empty()).then_some(found));
        }
        matches
    }
}
