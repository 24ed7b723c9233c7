//! Client of a remote policy decider. That decider is stateless, so every request carries
//! the text of the policies.

use std::sync::Arc;

use kgents_decide_wire::BODY_BYTES_MAX;
use serde::{Deserialize, Serialize};

use super::policy::{Problem, Query, Source, Subject, Verdict};
use super::policy_handle::LoadError;
use super::remote::RemoteClient;
use crate::error::Error;

/// Space reserved in a request for the queries: enough for a few hundred candidate agents.
/// Larger batches are split over several requests.
const QUERIES_BYTES: usize = 128 * 1024;

/// Largest set of policies, as JSON.
const SOURCES_BYTES_MAX: usize = BODY_BYTES_MAX - QUERIES_BYTES;

/// Wire format of a remote call. Each variant has a response type below.
#[derive(Serialize)]
enum Request<'a> {
    Evaluate {
        sources: &'a [Source],
        subject: &'a Subject,
        queries: &'a [Query],
    },
    Load {
        sources: &'a [Source],
    },
    Schema {},
}

#[derive(Deserialize)]
enum EvaluateResponse {
    Evaluate(Result<Evaluation, Vec<Problem>>),
}

#[derive(Deserialize)]
struct Evaluation {
    ids: Vec<String>,
    verdicts: Vec<Verdict>,
}

#[derive(Deserialize)]
enum LoadResponse {
    Load(Result<Loaded, Vec<Problem>>),
}

#[derive(Deserialize)]
struct Loaded {
    ids: Vec<String>,
}

#[derive(Deserialize)]
enum SchemaResponse {
    Schema(String),
}

/// Policies that a remote decider has validated.
#[derive(Clone)]
pub(super) struct RemoteSet {
    client: RemoteClient,
    sources: Arc<[Source]>,
    ids: Arc<[String]>,
}

/// Validates policies with the remote decider.
pub(super) fn load(client: &RemoteClient, sources: &[Source]) -> Result<RemoteSet, LoadError> {
    let body = client.body(&Request::Load { sources })?;
    if body.len() > SOURCES_BYTES_MAX {
        let bytes = body.len();
        let detail = format!(
            "the policies are too large for a remote decider ({bytes} bytes, limit \
             {SOURCES_BYTES_MAX}); use fewer policies, or remove `deciders` from mesh.yaml to \
             use the built-in deciders"
        );
        return Err(client.failed(detail).into());
    }
    let LoadResponse::Load(loaded) = client.send(body)?;
    let Loaded { ids } = loaded.map_err(LoadError::Problems)?;
    Ok(RemoteSet {
        client: client.clone(),
        sources: sources.into(),
        ids: ids.into(),
    })
}

/// Fetches the Cedar schema.
pub(super) fn schema(client: &RemoteClient) -> Result<String, Error> {
    let SchemaResponse::Schema(text) = client.ask(&Request::Schema {})?;
    Ok(text)
}

impl RemoteSet {
    pub(super) fn ids(&self) -> &Arc<[String]> {
        &self.ids
    }

    /// Returns one verdict per query, in order. Verdicts are independent, so a batch that exceeds
    /// the request size limit is split in half.
    pub(super) fn evaluate(
        &self,
        subject: &Subject,
        queries: &[Query],
    ) -> Result<Vec<Verdict>, Error> {
        let request = Request::Evaluate {
            sources: &self.sources,
            subject,
            queries,
        };
        let body = self.client.body(&request)?;
        if body.len() > BODY_BYTES_MAX && queries.len() > 1 {
            let (first, second) = queries.split_at(queries.len() / 2);
            let mut verdicts = self.evaluate(subject, first)?;
            verdicts.extend(self.evaluate(subject, second)?);
            return Ok(verdicts);
        }
        let EvaluateResponse::Evaluate(evaluation) = self.client.send(body)?;
        let mismatch = |problem: &str| self.client.failed(format!("the response {problem}"));
        let Evaluation { ids, verdicts } =
            evaluation.map_err(|_| mismatch("rejects policies that were validated earlier"))?;
        if ids != *self.ids {
            return Err(mismatch(
                "lists different policies than were validated earlier",
            ));
        }
        if verdicts.len() != queries.len() {
            return Err(mismatch("does not have one verdict per query"));
        }
        Ok(verdicts)
    }
}
