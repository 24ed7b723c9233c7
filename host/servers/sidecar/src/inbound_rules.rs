//! The rules that the callee's sidecar applies to a direct call.

use crate::inbound::Inbound;
use futures_util::future::BoxFuture;
use kgents_ports::principal::Principal;
use kgents_ports::{
    InterceptedCall, Interceptor, LimitedCall, ResponseRules, RuleDenial, Throttled, Verdict,
};
use kgents_types::Call;
use tracing::debug;

impl Inbound {
    /// Denies a direct call if a rule that guards the agent can run only in the nucleus.
    fn needs_nucleus(&self, caller: &Principal) -> Option<RuleDenial> {
        let reflex = if self.lacks_policies_of(caller) {
            "delegation".into()
        } else {
            self.replica
                .rules
                .at_nucleus(Some(self.name()), caller)?
                .into()
        };
        debug!(%reflex, "refusing a direct call: a rule runs only in the nucleus");
        Some(RuleDenial {
            reflex,
            reason: "it runs only in the nucleus, so the call must go there".to_owned(),
        })
    }
}

impl Interceptor for Inbound {
    fn run_pre_route_rules(&self, seen: &InterceptedCall<'_>) -> Verdict {
        match self.needs_nucleus(seen.who) {
            None => self.replica.rules.inbound.run_pre_route_rules(seen),
            Some(denial) => denial.into(),
        }
    }

    fn run_post_route_rules(
        &self,
        seen: &InterceptedCall<'_>,
        agent: &str,
        skill: Option<String>,
    ) -> Verdict {
        self.replica
            .rules
            .inbound
            .run_post_route_rules(seen, agent, skill)
    }

    fn needs_skill(&self, who: &Principal, call: &Call, agent: &str) -> bool {
        self.replica.rules.inbound.needs_skill(who, call, agent)
    }

    fn needs_tool(&self, who: &Principal, call: &Call, agent: &str) -> bool {
        self.replica.rules.inbound.needs_tool(who, call, agent)
    }

    fn response_rules(
        &self,
        seen: &InterceptedCall<'_>,
        agent: Option<&str>,
    ) -> Option<Box<dyn ResponseRules>> {
        self.replica.rules.inbound.response_rules(seen, agent)
    }

    fn check_rate_limit(&self, call: LimitedCall<'_>, caller: &Principal) -> Result<(), Throttled> {
        self.replica.rules.inbound.check_rate_limit(call, caller)
    }

    fn replenish(&self, throttled: &Throttled) -> Option<BoxFuture<'_, bool>> {
        self.leases.more_permits(throttled)
    }
}
