//! `kgents identity`: works on the mesh's state, whether or not the mesh runs.

use std::time::Duration;

use kgents_audit::timestamp;
use kgents_backup::unaudited::{CaRotation, Command};
use kgents_peer::join::JoinGrant;
use kgents_sidecar_api::keys::Keys;
use kgents_svid::{Authorities, files};
use serde_json::json;

use super::Context;
use crate::cli::IdentityCommand;
use crate::clock;
use crate::config::run::{self, Found};
use crate::config::{self, MeshFile, folder};
use crate::exit::{Exit, Failure};
use crate::output::table;

pub fn run(command: IdentityCommand, context: &Context) -> Result<Exit, Failure> {
    let documents = kgents_cli_base::state::open(&context.data_dir)?.documents();
    let keys = Keys::of(documents.clone());
    let now_ms = clock::now_ms();
    let output = context.output;
    let audit = |command: Command| {
        command.submit(&documents, now_ms).map_err(|error| {
            failed(format!(
                "the change is in force, but cannot be audited: {error}"
            ))
            .hint("repeat the command")
        })
    };
    let Some(authorities) = keys.stored_authorities().map_err(failed)? else {
        let message = format!("no mesh has run on `{}`", context.data_dir.display());
        return Err(Failure::new(Exit::Unavailable, "NOT_RUNNING", message)
            .hint("start one with `kgents up`, or set its data folder with --data"));
    };
    let settings = mesh_file(context)?.sidecars;
    let ttl = settings.svid_ttl.get();
    match command {
        IdentityCommand::Show => show(&keys, &authorities, ttl, context)?,
        IdentityCommand::Bundle => {
            let bundle: Vec<_> = authorities
                .bundle(ttl, now_ms)
                .into_iter()
                .map(|authority| authority.certificate)
                .collect();
            let pem = files::to_pem(&bundle);
            output.show(&json!({ "bundle": pem }), |_| pem.trim_end().to_owned());
        }
        IdentityCommand::Rotate { after } => {
            let delay = after.unwrap_or(settings.max_age.get());
            if delay > Duration::from_secs(7 * 24 * 3600) {
                return Err(Failure::new(
                    Exit::Usage,
                    "USAGE",
                    "`--after` must be at most 7 days",
                ));
            }
            let rotated = keys
                .rotate(authorities.trust_domain(), delay, now_ms)
                .map_err(failed)?;
            let newest = rotated.bundle(ttl, now_ms).pop();
            audit(Command::RotateCa(CaRotation {
                at_ms: now_ms,
                signs_from_ms: newest.map_or(now_ms, |authority| authority.signs_from_ms),
            }))?;
            show(&keys, &rotated, ttl, context)?;
        }
        IdentityCommand::Join {
            agent,
            ttl,
            reusable,
        } => {
            if kgents_directory::BUILTIN_AGENTS.contains(&agent.get()) {
                return Err(Failure::new(
                    Exit::Usage,
                    "USAGE",
                    format!("`{agent}` is the name of a built-in agent"),
                ));
            }
            let mut serial = [0; 8];
            getrandom::fill(&mut serial).map_err(failed)?;
            let grant = JoinGrant {
                agent: agent.get().to_owned(),
                serial: u64::from_le_bytes(serial),
                issued_ms: keys.record_token(agent.get(), now_ms).map_err(failed)?,
                expires_ms: now_ms
                    .saturating_add(u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)),
                is_reusable: reusable,
            };
            let token = grant
                .token(&keys.signer().map_err(failed)?)
                .map_err(failed)?;
            let shown = json!({ "token": token, "agent": grant.agent, "expires_at": timestamp(grant.expires_ms) });
            output.show(&shown, |_| token.clone());
        }
        IdentityCommand::Revoke { agent } => {
            let revoked_ms = keys.revoke(&agent, now_ms).map_err(failed)?;
            audit(Command::RevokeIdentity {
                agent: agent.clone(),
                revoked_ms,
            })?;
            let message = describe_revocation(&agent);
            output.show(&json!({ "revoked": agent }), |_| message);
        }
    }
    Ok(Exit::Done)
}

fn describe_revocation(agent: &str) -> String {
    if agent.contains('.') {
        format!(
            "revoked the ServiceAccount tokens and SVIDs of `{agent}`; its sidecars stop within seconds. Kubernetes gives a running pod a new token, so delete the ServiceAccount too"
        )
    } else {
        format!(
            "revoked the join tokens and SVIDs of `{agent}`; its sidecars stop within seconds. For a pod, revoke `{agent}.NAMESPACE`"
        )
    }
}

fn show(
    keys: &Keys,
    authorities: &Authorities,
    ttl: Duration,
    context: &Context,
) -> Result<(), Failure> {
    let trust_domain = authorities.trust_domain();
    let key = keys.signer().map_err(failed)?.public_key().to_string();
    let mut listed = Vec::new();
    let mut rows = Vec::new();
    for authority in authorities.bundle(ttl, clock::now_ms()) {
        let from = timestamp(authority.signs_from_ms);
        let until = timestamp(authority.trusted_until_ms);
        listed.push(json!({ "fingerprint": authority.fingerprint, "state": authority.state, "signs_from": from, "trusted_until": until }));
        rows.push(vec![
            format!("{:.16}", authority.fingerprint),
            authority.state.to_owned(),
            from,
            until,
        ]);
    }
    let shown = json!({ "trust_domain": trust_domain, "mesh_key": key, "authorities": listed });
    context.output.show(&shown, |style| {
        let authorities = table(
            style,
            context.output.columns,
            &["CA", "STATE", "SIGNS FROM", "TRUSTED UNTIL"],
            &rows,
            |_, _, cell| cell.to_owned(),
        );
        format!("trust domain  {trust_domain}\nmesh key      {key}\n\n{authorities}")
    });
    Ok(())
}

/// Reads the mesh.yaml of the running mesh, else of the default mesh folder, else the defaults.
fn mesh_file(context: &Context) -> Result<MeshFile, Failure> {
    let dir = match run::find(&context.data_dir) {
        Found::Running(run) | Found::Stale(run) => run.mesh_dir,
        _ => context.default_mesh_dir(),
    };
    let read = dir.map(|dir| folder::read_mesh(&dir)).transpose();
    Ok(read
        .map_err(|mistakes| super::failure_of(&config::Problems::Mistakes(mistakes)))?
        .unwrap_or_default())
}

fn failed(error: impl std::fmt::Display) -> Failure {
    Failure::new(Exit::Failed, "IDENTITY", error.to_string())
}
