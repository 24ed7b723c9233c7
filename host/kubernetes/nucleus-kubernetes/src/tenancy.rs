//! What a namespace may declare. The mesh's own namespace is the operator's; every other one is
//! a tenant.

use kgents_budget::{Budget, Ledger};
use kgents_client::sync::Problem;
use kgents_codecs::Card;
use kgents_config::kubernetes::Kubernetes;
use kgents_directory::Directory;
use kgents_reflex_host::reflexes::Owner;
use kgents_types::resources::Credentials;
use url::{Host, Url};

const FORBIDDEN: &str = Problem::FORBIDDEN;
/// Users are named `k8s.NAME` and `oauth.NAME`, and a namespace's share `namespace.NAME`.
const RESERVED_ACCOUNTS: [&str; 3] = ["k8s", "oauth", kgents_budget::SHARE_NAME];

/// The rules for one namespace.
#[derive(Clone, Copy)]
pub(crate) struct Tenancy<'a> {
    pub settings: &'a Kubernetes,
    pub namespace: &'a str,
}

impl Tenancy<'_> {
    pub fn is_tenant(self) -> bool {
        self.namespace != self.settings.namespace.get()
    }

    /// The owner of the namespace's reflexes.
    pub fn owner(self) -> Owner {
        if self.is_tenant() {
            Owner::Tenant(self.namespace.to_owned())
        } else {
            Owner::MeshNamespace
        }
    }

    /// The mesh-wide name of an account or emitter. It equals the name of the namespace's
    /// ServiceAccount, whose calls therefore draw on that account.
    pub fn qualify(self, name: &str) -> String {
        if self.is_tenant() {
            format!("{name}.{}", self.namespace)
        } else {
            name.to_owned()
        }
    }

    pub fn check_account(self, account: &str) -> Result<(), Problem> {
        if self.is_tenant() && RESERVED_ACCOUNTS.contains(&account) {
            let message = format!("spec.account: `{account}` is reserved; choose another name");
            return Err(Problem::new(FORBIDDEN, message));
        }
        Ok(())
    }

    pub fn check_card(self, card: &Card) -> Result<(), Problem> {
        let refuse = |message: String| Err(Problem::new(FORBIDDEN, message));
        if card.program.is_some() {
            return refuse(
                "spec.program: it would run in the nucleus's pod; run the server as a Deployment"
                    .to_owned(),
            );
        }
        if !self.is_tenant() {
            return Ok(());
        }
        let mesh = self.settings.namespace.get();
        let is_allowed = |one: &Credentials| *one == Credentials::Svid || one.is_automatic_login();
        if !card.credentials.iter().all(is_allowed) {
            return refuse(format!(
                "spec.credentials: only `svid` is allowed outside the namespace `{mesh}`, and \
                 `authorizationCode` with at most `scope` and `listAs`; the others use the mesh's \
                 secrets or clients"
            ));
        }
        if card.call_settings.ca_file.is_some() {
            return refuse(format!(
                "spec.caFile: it names a file in the nucleus's pod, so it is allowed only in the \
                 namespace `{mesh}`"
            ));
        }
        match card.interfaces.iter().find(|one| !self.may_call(&one.url)) {
            Some(foreign) => refuse(format!(
                "spec.interfaces: `{}` is neither a Service of the namespace `{}` nor an https \
                 URL outside the cluster; register it in the namespace `{mesh}` instead",
                foreign.url, self.namespace
            )),
            None => Ok(()),
        }
    }

    /// Restricts a tenant's URLs, so that it cannot put another's backend under its own policies. Any
    /// name may resolve into the cluster, but a backend there has no public certificate for it.
    /// The controller, which knows the Services, checks where they lead.
    fn may_call(self, url: &str) -> bool {
        let Ok(url) = Url::parse(url) else {
            return false;
        };
        let Some(Host::Domain(host)) = url.host() else {
            return false;
        };
        let host = host.trim_end_matches('.');
        let domain = &self.settings.domain;
        let is_own = host.ends_with(&format!(".{}.svc.{domain}", self.namespace));
        let is_internal = [domain.as_str(), "svc", "pod"]
            .iter()
            .any(|zone| host.ends_with(&format!(".{zone}")));
        is_own || (url.scheme() == "https" && !is_internal && host.contains('.'))
    }

    /// Whether a card may get the pods of the Service at `HOST` or `HOST:PORT`.
    pub fn may_have_pods(self, authority: &str) -> bool {
        !self.is_tenant() || self.may_call(&format!("http://{authority}"))
    }

    /// A tenant's resource must name, in `field`, an agent of its own.
    pub fn check_agent(
        self,
        field: &str,
        agent: Option<&str>,
        directory: &Directory,
    ) -> Result<(), Problem> {
        let owner = agent.and_then(|name| directory.agent(name)?.origin.namespace());
        if !self.is_tenant() || owner == Some(self.namespace) {
            return Ok(());
        }
        let message = format!(
            "{field}: must name an agent whose AgentCard is in force in the namespace `{}`; \
             resources for the whole mesh belong in the namespace `{}`",
            self.namespace, self.settings.namespace
        );
        Err(Problem::new("AgentNotInNamespace", message))
    }
}

/// Fails if the ledger left a budget out, because its account has another owner.
pub(crate) fn check_owner(budget: &Budget, ledger: &Ledger) -> Result<(), Problem> {
    if ledger.owner(&budget.account) == budget.terms.owner.as_deref() {
        return Ok(());
    }
    let message = format!(
        "spec.account: `{}` is an account of the operator; choose another name",
        budget.account
    );
    Err(Problem::new("AccountConflict", message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_reaches_its_own_services_and_public_https() {
        let settings = serde_json::from_str(r#"{"namespace": "kgents"}"#).unwrap();
        let tenant = Tenancy {
            settings: &settings,
            namespace: "a",
        };
        for (url, allowed) in [
            ("http://x.a.svc.cluster.local:80/", true),
            ("https://agents.example.com/", true),
            ("http://x.b.svc.cluster.local/", false),
            ("https://x.b.svc.cluster.local./", false),
            ("http://x.ba.svc.cluster.local/", false),
            ("http://x.a.svc.cluster.local.example.com/", false),
            ("http://agents.example.com/", false),
            ("https://10.0.0.1/", false),
            ("https://[fd00::1]/", false),
            ("https://0x0a000001/", false),
            ("https://10-0-0-1.b.pod/", false),
            ("https://x.b.svc/", false),
            ("http://x.a.svc.cluster.local@x.b.svc.cluster.local/", false),
            ("https://kubernetes/", false),
        ] {
            assert_eq!(tenant.may_call(url), allowed, "{url}");
        }
        assert!(tenant.may_have_pods("x.a.svc.cluster.local:80"));
        assert!(!tenant.may_have_pods("x.b.svc.cluster.local") && !tenant.may_have_pods("x.b"));
        assert_eq!(tenant.qualify("planner"), "planner.a");
        assert!(tenant.check_account("k8s").is_err());
    }
}
