//! Routes a request by method and path, and calls the decider.

use kgents_decide_wire::{Answer, Body, DigestResponse, PATH, Refusal, from_json, to_json};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::deciders::{self, Decider, Deciders};
use crate::schemas;

/// The error for an unknown path.
const NOT_FOUND: Refusal = Refusal::Path { list: PATH };

/// The resource that a path addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Route {
    List,
    Decider(Decider),
    Schema(Decider),
    Digest(Decider),
}

/// One entry of the list of deciders.
#[derive(Serialize)]
struct ListEntry {
    name: &'static str,
    functions: &'static [&'static str],
    url: String,
    schema: String,
}

#[derive(Serialize)]
struct List {
    deciders: Vec<ListEntry>,
}

/// Whether the request's body needs to be read.
#[must_use]
pub fn has_body(method: &str, target: &str) -> bool {
    method == "POST" && matches!(route(target), Ok(Route::Decider(_)))
}

/// Answers one request. `target` is the path with its query, as received.
#[must_use]
pub fn handle(method: &str, target: &str, body: Body<'_>, deciders: &impl Deciders) -> Answer {
    match answer(method, target, body, deciders) {
        Ok(json) => Answer::ok(json),
        Err(refusal) => refusal.answer(),
    }
}

fn answer(
    method: &str,
    target: &str,
    body: Body<'_>,
    deciders: &impl Deciders,
) -> Result<Vec<u8>, Refusal> {
    let route = route(target)?;
    let allowed = match route {
        Route::Decider(_) => "POST",
        Route::List | Route::Schema(_) | Route::Digest(_) => "GET",
    };
    // HEAD is GET without its body, which the server leaves out.
    if method != allowed && (method, allowed) != ("HEAD", "GET") {
        return Err(Refusal::Method { allowed });
    }
    match route {
        Route::List => list(),
        Route::Schema(decider) => Ok(decider.schema().as_bytes().to_vec()),
        Route::Digest(decider) => {
            let digest = deciders.digest(decider.name());
            to_json(&DigestResponse { digest }).map_err(Refusal::Unwritable)
        }
        Route::Decider(decider) => decider.call(body.whole()?, deciders),
    }
}

fn route(target: &str) -> Result<Route, Refusal> {
    let (path, query) = match target.split_once('?') {
        Some((path, query)) => (path, Some(query)),
        None => (target, None),
    };
    let suffix = path.strip_prefix(PATH).ok_or(NOT_FOUND)?;
    let suffix = suffix.strip_suffix('/').unwrap_or(suffix);
    let route = match suffix.strip_prefix('/') {
        None if suffix.is_empty() => Route::List,
        None => return Err(NOT_FOUND),
        Some(rest) => match rest.split_once('/') {
            Some((name, "schema")) => Route::Schema(Decider::named(name)?),
            Some((name, "digest")) => Route::Digest(Decider::named(name)?),
            _ => Route::Decider(Decider::named(rest)?),
        },
    };
    match query {
        None | Some("") => Ok(route),
        Some(_) => Err(Refusal::Query),
    }
}

fn list() -> Result<Vec<u8>, Refusal> {
    let entry = |decider: &Decider| ListEntry {
        name: decider.name(),
        functions: decider.functions(),
        url: kgents_decide_wire::path(decider.name()),
        schema: format!("{}/schema", kgents_decide_wire::path(decider.name())),
    };
    let deciders = Decider::ALL.iter().map(entry).collect();
    to_json(&List { deciders }).map_err(Refusal::Unwritable)
}

impl Decider {
    const ALL: [Self; 4] = [Self::Router, Self::Policy, Self::Pheromone, Self::Health];

    fn named(name: &str) -> Result<Self, Refusal> {
        let mut all = Self::ALL.into_iter();
        all.find(|decider| decider.name() == name).ok_or(NOT_FOUND)
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Router => "router",
            Self::Policy => "policy",
            Self::Pheromone => "pheromone",
            Self::Health => "health",
        }
    }

    const fn functions(self) -> &'static [&'static str] {
        match self {
            Self::Router => &["decide"],
            Self::Policy => &["evaluate", "load", "schema"],
            Self::Pheromone => &["accept", "intensity", "sense"],
            Self::Health => &["judge"],
        }
    }

    const fn schema(self) -> &'static str {
        match self {
            Self::Router => schemas::ROUTER,
            Self::Policy => schemas::POLICY,
            Self::Pheromone => schemas::PHEROMONE,
            Self::Health => schemas::HEALTH,
        }
    }

    fn call(self, body: &[u8], all: &impl Deciders) -> Result<Vec<u8>, Refusal> {
        match self {
            _ if !all.serves(self) => Err(NOT_FOUND),
            Self::Router => self.call_with(body, |request| deciders::router(all, &request)),
            Self::Policy => self.call_with(body, |request| deciders::policy(all, &request)),
            Self::Pheromone => self.call_with(body, |request| deciders::pheromone(all, &request)),
            Self::Health => self.call_with(body, |request| deciders::health(all, &request)),
        }
    }

    fn call_with<Request: DeserializeOwned, Response: Serialize>(
        self,
        body: &[u8],
        function: impl FnOnce(Request) -> Response,
    ) -> Result<Vec<u8>, Refusal> {
        let request = from_json(body).map_err(|wrong| Refusal::Body {
            wrong,
            hint: format!(
                "GET {}/schema describes the request body",
                kgents_decide_wire::path(self.name())
            ),
        })?;
        to_json(&function(request)).map_err(Refusal::Unwritable)
    }
}
