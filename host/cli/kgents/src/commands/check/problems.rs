//! Turns the problems that the running mesh reports into findings.

use kgents_types::error_chain;

use super::Finding;
use crate::client::Mesh;
use crate::up::{Problem, Subject};

/// One finding for each problem on the admin listener's `/problems`.
pub async fn known(mesh: &Mesh) -> Vec<Finding> {
    let problems = match mesh.admin("/problems").await {
        Ok(page) => serde_json::from_str::<Vec<Problem>>(&page).map_err(|error| error.to_string()),
        Err(kgents_client::Error::Refused(refusal)) if refusal.status == 403 => {
            let message = "only an administrator can list the mesh's problems";
            let fix = "ask an administrator to run `kgents check`";
            return vec![Finding::warn("mesh", message, fix)];
        }
        Err(error) => Err(error_chain(&error)),
    };
    match problems {
        Ok(problems) => problems.into_iter().map(finding).collect(),
        Err(why) => {
            let fix = "check that the `admin` address in mesh.yaml is reachable";
            vec![Finding::warn(
                "mesh",
                format!("cannot get the mesh's problem list: {why}"),
                fix,
            )]
        }
    }
}

fn finding(problem: Problem) -> Finding {
    let subject = match problem.subject {
        Subject::Settings => "mesh folder",
        Subject::Agents => "agents",
        Subject::Encoder => "encoder",
        Subject::Reflexes => "reflexes",
        Subject::Gateway => "gateway",
        Subject::Disk => "disk",
        Subject::Credentials => "expiry",
    };
    if problem.is_error {
        Finding::fail(subject, problem.message, problem.fix)
    } else {
        Finding::warn(subject, problem.message, problem.fix)
    }
}
