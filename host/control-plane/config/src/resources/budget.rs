//! The `Budget` resource.

use kgents_budget::MESH_ACCOUNT;
use kgents_types::caller::{ANONYMOUS, CallerName, PrincipalKind, is_spiffe_id};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{BudgetError, Label, Metadata};

/// Tokens that an account may use in a window of time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(title = "Budget")]
pub struct Budget {
    /// `policy.kgents.io/v1`
    pub api_version: BudgetVersion,
    /// `Budget`
    pub kind: BudgetKind,
    /// The budget's name and labels.
    pub metadata: Metadata,
    /// The account and its limit.
    pub spec: BudgetSpec,
}

/// The version of the Budget resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum BudgetVersion {
    /// The only supported value.
    #[serde(rename = "policy.kgents.io/v1")]
    V1,
}

/// The kind of the Budget resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum BudgetKind {
    /// The only supported value.
    Budget,
}

/// The account and its limit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BudgetSpec {
    /// The account: the name of a user or agent, or any other name of a-z, 0-9 and `-`. The account
    /// `mesh` pays for callers that have no account, and `b-gent` allocates tokens from it.
    pub account: Label,
    /// Tokens per window: 1 to 10^15.
    #[schemars(range(min = 1, max = 1_000_000_000_000_000_u64))]
    pub tokens: u64,
    /// When the budget resets.
    #[serde(default)]
    pub window: Window,
    /// The IANA time zone in which days, weeks and months begin; UTC by default.
    #[serde(default, rename = "timeZone", skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// The account of another budget. Usage of this account also counts against the limits of that
    /// parent, and of the parent's own parents. The default is `mesh`, or a tenant's share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<Label>,
    /// If true, the account has no parent, so the limits of `mesh` do not apply to it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub separate: bool,
    /// The most that model calls may cost in each window, in the currency of the providers'
    /// `prices`. With this limit, a call of a model without a price is refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0.0, max = 1e12))]
    pub cost: Option<f64>,
    /// If true, exceeding this budget raises an alert, and refuses nothing.
    #[serde(
        default,
        rename = "warnOnly",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub warn_only: bool,
    /// A user who pays from this account, by name or email address. Not needed if the account has
    /// the user's name. A user may be in only one Budget.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Default limits for each user who has no Budget. That user's usage also counts against this
    /// budget. Only for the account `mesh`.
    #[serde(default, rename = "perUser", skip_serializing_if = "Option::is_none")]
    pub per_user: Option<PerUser>,
}

/// The default budget of each user, in the window of the account `mesh`.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PerUser {
    /// Tokens per window: 1 to 10^15.
    #[schemars(range(min = 1, max = 1_000_000_000_000_000_u64))]
    pub tokens: u64,
    /// Money per window for language models.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0.0, max = 1e12))]
    pub cost: Option<f64>,
    /// If true, exceeding these limits raises an alert, and refuses nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub warn_only: bool,
}

/// When a budget resets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Window {
    /// At midnight.
    #[default]
    Day,
    /// At the start of each hour.
    Hour,
    /// On Mondays.
    Week,
    /// On the first of each month.
    Month,
    /// Never.
    Total,
}

impl Budget {
    /// Checks the values that the schema cannot.
    ///
    /// # Errors
    /// The first invalid field.
    pub fn check(&self) -> Result<(), BudgetError> {
        let spec = &self.spec;
        let is_mesh = spec.account.get() == MESH_ACCOUNT;
        if let Some(zone) = &spec.time_zone
            && !kgents_budget::is_time_zone(zone)
        {
            return Err(BudgetError::TimeZone(zone.clone()));
        }
        if spec.parent.as_ref() == Some(&spec.account) {
            return Err(BudgetError::OwnParent);
        }
        if spec.separate && (is_mesh || spec.parent.is_some()) {
            return Err(BudgetError::SeparateWithParent);
        }
        if spec.per_user.is_some() && !is_mesh {
            return Err(BudgetError::PerUserOutsideMesh);
        }
        if spec.user.is_some() && is_mesh {
            return Err(BudgetError::UserOfMesh);
        }
        if spec.user.is_some() && self.user().is_none() {
            return Err(BudgetError::UserName);
        }
        Ok(())
    }

    /// The Cedar ID of `spec.user`; `None` if that is absent or invalid.
    pub fn user(&self) -> Option<String> {
        self.spec.user.as_deref().and_then(cedar_id)
    }

    /// Converts the budget to the ledger's type.
    pub fn for_ledger(&self) -> kgents_budget::Budget {
        kgents_budget::Budget {
            account: self.spec.account.get().to_owned(),
            tokens: self.spec.tokens,
            terms: kgents_budget::Terms {
                parent: self
                    .spec
                    .parent
                    .as_ref()
                    .map(|parent| parent.get().to_owned()),
                is_separate: self.spec.separate,
                time_zone: self.spec.time_zone.clone(),
                cost_micros: self.spec.cost.map(micros),
                owner: None,
                warn_only: self.spec.warn_only,
                user: self.user(),
                per_user: self.spec.per_user.map(|limit| kgents_budget::PerUser {
                    tokens: limit.tokens,
                    cost_micros: limit.cost.map(micros),
                    warn_only: limit.warn_only,
                }),
            },
            window: self.spec.window.for_ledger(),
        }
    }
}

impl Window {
    pub(crate) const fn for_ledger(self) -> kgents_budget::Window {
        match self {
            Self::Day => kgents_budget::Window::Day,
            Self::Hour => kgents_budget::Window::Hour,
            Self::Week => kgents_budget::Window::Week,
            Self::Month => kgents_budget::Window::Month,
            Self::Total => kgents_budget::Window::Total,
        }
    }
}

/// The Cedar ID of the user with this name. A SPIFFE ID is not accepted: a Budget is read without
/// the mesh's trust domain, so another cluster's user could be taken for a local one.
fn cedar_id(user: &str) -> Option<String> {
    const ANY_TRUST_DOMAIN: &str = "local";
    if user == ANONYMOUS {
        return Some(user.to_owned());
    }
    // A domain, a pattern or a list would be taken for one address, which nobody has.
    if user.starts_with('@') || (user.contains('@') && user.trim().contains([' ', '*', ',', '<'])) {
        return None;
    }
    let name: CallerName = user.parse().ok()?;
    let id = name.id(ANY_TRUST_DOMAIN, &[]).ok()?;
    let is_local_user = id.kind() == PrincipalKind::User && !is_spiffe_id(name.as_str());
    is_local_user.then(|| id.name().to_owned())
}

/// Converts an amount of money to millionths.
pub(crate) fn micros(cost: f64) -> u64 {
    (cost * 1e6).round() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_is_named_as_people_or_policies_know_her() {
        for (name, expected) in [
            ("ada", Some("ada")),
            ("anonymous", Some("anonymous")),
            ("ada@example.com", Some("ada_40example.com")),
            ("ada_40example.com", Some("ada_40example.com")),
            ("o'brien@example.com", Some("o_27brien_40example.com")),
            ("oauth.ada@example.com", Some("oauth.ada_40example.com")),
            ("k8s.system:admin", Some("k8s.system_3aadmin")),
            ("agents/planner", None),
            ("spiffe://other.example/users/ada", None),
            ("a b", None),
            ("*@example.com", None),
            ("ada@example.com, kim@example.com", None),
        ] {
            assert_eq!(cedar_id(name).as_deref(), expected, "{name}");
        }
    }
}
