//! Client of a remote policy decider. That decider is stateless, so each request carries the
//! policies whose scope matches its queries.

use kgents_decide_wire::BODY_BYTES_MAX;
use serde::{Deserialize, Serialize};

use super::policy::{Problem, Query, Source, Subject, Verdict};
use super::remote::RemoteClient;
use crate::error::Error;

/// Wire format of a remote call.
#[derive(Serialize)]
enum Request<'a> {
    Evaluate {
        sources: &'a [Source],
        subject: &'a Subject,
        queries: &'a [Query],
    },
}

#[derive(Deserialize)]
enum Response {
    Evaluate(Result<Evaluation, Vec<Problem>>),
}

#[derive(Deserialize)]
struct Evaluation {
    ids: Vec<String>,
    verdicts: Vec<Verdict>,
}

/// Returns one verdict per query, in order. Verdicts are independent, so a batch that exceeds the
/// request size limit is split in half.
///
/// `set_ids` are the sorted ids of the whole set, and `slice` selects its policies for some queries.
pub(super) fn evaluate(
    client: &RemoteClient,
    set_ids: &[String],
    slice: &impl Fn(&[Query]) -> Result<Vec<Source>, Error>,
    subject: &Subject,
    queries: &[Query],
) -> Result<Vec<Verdict>, Error> {
    if queries.is_empty() {
        return Ok(Vec::new());
    }
    let body = client.body(&Request::Evaluate {
        sources: &slice(queries)?,
        subject,
        queries,
    })?;
    if body.len() > BODY_BYTES_MAX && queries.len() > 1 {
        let (first, second) = queries.split_at(queries.len() / 2);
        let mut verdicts = evaluate(client, set_ids, slice, subject, first)?;
        verdicts.extend(evaluate(client, set_ids, slice, subject, second)?);
        return Ok(verdicts);
    }
    let Response::Evaluate(evaluation) = client.send(body)?;
    let mismatch = |problem: &str| client.failed(format!("the response {problem}"));
    let Evaluation { ids, mut verdicts } = evaluation
        .map_err(|_| mismatch("rejects valid policies; run the same version as the nucleus"))?;
    if verdicts.len() != queries.len() {
        return Err(mismatch("does not have one verdict per query"));
    }
    // The response counts the policies of the slice, and the caller those of the whole set.
    for index in verdicts.iter_mut().flat_map(|verdict| &mut verdict.checked) {
        let id = ids.get(*index as usize);
        let in_set = id.and_then(|id| u32::try_from(set_ids.binary_search(id).ok()?).ok());
        *index = in_set.ok_or_else(|| mismatch("names an unknown policy"))?;
    }
    Ok(verdicts)
}
