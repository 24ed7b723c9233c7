//! Lists what a backup leaves out, and what a restore undoes and keeps.

use std::collections::BTreeSet;

use kgents_audit::timestamp;
use kgents_backup::transfer::REPLACED_MESH_FILES;
use kgents_backup::{Contents, KeptChanges, Plan, RevertedChanges};
use kgents_types::caller::display_path;

use crate::output::one_line;

pub const RESUME: &str = "The API keys and grants are suspended. Review `kgents keys list` and \
    `kgents access show`, revoke what must not return, and run `kgents access resume ID` or `--all`.";
const UNKNOWN: &str = "Later revocations are unknown. Keys, grants, users, agents and erased data \
    that were removed after the backup can come back, and so can retired signing keys. Later holds, \
    pauses and stops can end, and budgets can get back what was spent.";
const WITHOUT_EXPORT: &str = "Restore with --audit-export FILE to apply what an audit export shows, \
    and repeat the other changes.";
const WITH_EXPORT: &str = "Repeat the changes that the audit export does not show.";
const REDACTED: &str = "The replaced state is kept without keys, feedback, pheromones, push configs, \
    reflex memory and history. To be able to return to it, make a backup first.";
const OFFER: &str = "To suspend the API keys and grants until you have reviewed them, restore with \
    --suspend-access.";
const ROLLED_BACK: &str = "Routing feedback, pheromones, push configs, reflex memory, pinned tools, \
    reserved names and MCP sessions return to their state in the backup.";

/// Lists what an archive lacks.
pub fn left_out(contents: &Contents) -> String {
    let mut lines = vec![
        "The backup leaves out:".to_owned(),
        "  held calls and approvals, users' connections, caches, and environment variables".into(),
    ];
    if contents.mesh_files == 0 {
        lines.push(
            "  the mesh folder, with its policies and grants; see `backup --mesh-dir`".into(),
        );
    }
    let files = contents.header.left_out.iter();
    lines.extend(files.map(|file| format!("  {}", one_line(file))));
    lines.join("\n")
}

/// Names each damaged file, with its damage.
pub fn damaged(contents: &Contents) -> Vec<String> {
    let files = contents.damaged.iter();
    files
        .map(|damaged| one_line(&format!("`{}`: {}", damaged.file, damaged.why)))
        .collect()
}

/// Lists all effects of a restore.
pub fn describe(plan: &Plan) -> String {
    let header = &plan.backup.header;
    let undone = &plan.undone;
    let at = timestamp(header.created_ms);
    let version = one_line(&header.version);
    let mut lines = vec![format!("The backup is from {at}, by kgents {version}.")];
    for (title, rows) in [
        ("Restoring it undoes:", undone_rows(undone)),
        ("These later changes stay:", kept_rows(&plan.kept)),
    ] {
        lines.extend((!rows.is_empty()).then(|| title.to_owned()));
        lines.extend(rows);
    }
    lines.push(ROLLED_BACK.to_owned());
    if undone.tokens_reserved > 0 {
        lines.push(format!(
            "Calls that were running at the backup are charged their reservations: {} tokens.",
            undone.tokens_reserved
        ));
    }
    lines.push(left_out(&plan.backup));
    lines.extend(mesh_folder(plan));
    if undone.is_other_mesh {
        lines.push("warning: the data folder holds another mesh, whose keys are replaced".into());
    } else {
        lines.push(REDACTED.to_owned());
    }
    let files = damaged(&plan.backup).into_iter();
    lines.extend(files.map(|file| format!("warning: the backup has the damaged file {file}")));
    let warnings = undone.warnings.iter();
    lines.extend(warnings.map(|warning| format!("warning: {}", one_line(warning))));
    if undone.are_revocations_unknown {
        let advice = if plan.has_audit_export {
            WITH_EXPORT
        } else {
            WITHOUT_EXPORT
        };
        lines.push(format!("{UNKNOWN} {advice}"));
        lines.extend((!plan.suspended).then(|| OFFER.to_owned()));
    }
    lines.join("\n")
}

fn mesh_folder(plan: &Plan) -> Vec<String> {
    let Some(folder) = &plan.mesh_folder else {
        let line = "The backup's mesh folder is not written; choose its place with --mesh-dir.";
        return Vec::from_iter((plan.backup.mesh_files > 0).then(|| line.to_owned()));
    };
    let path = one_line(&folder.path.to_string_lossy());
    let mut lines = vec![if folder.is_written {
        format!("The mesh folder `{path}` is written from the backup.")
    } else {
        format!("The mesh folder `{path}` stays as it is, with its policies and grants.")
    }];
    lines.extend(plan.stale_grants.iter().map(|file| {
        let file = one_line(file);
        format!("  except `{file}`, which was revoked; it moves to `{REPLACED_MESH_FILES}` in the data folder")
    }));
    if !folder.left_out.is_empty() {
        lines.push(
            "These files of the backup are left out of it; `tar` finds them in `mesh/`:".into(),
        );
    }
    let files = folder.left_out.iter();
    lines.extend(files.map(|file| format!("  {}", one_line(&file.to_string_lossy()))));
    lines
}

fn names(names: &BTreeSet<String>) -> String {
    one_line(&Vec::from_iter(names.iter().cloned()).join(", "))
}

/// Empty for 0, so that the row is left out.
fn count(count: u64) -> String {
    match count {
        0 => String::new(),
        count => count.to_string(),
    }
}

/// Each row has its remedy.
fn undone_rows(undone: &RevertedChanges) -> Vec<String> {
    #[rustfmt::skip]
    let rows = [
        ("joins of sidecars", names(&undone.sidecar_joins), "they need a token from `kgents identity join AGENT`"),
        ("changes of clusters", names(&undone.clusters), "see `kgents federation status`"),
        ("CA rotations", count(undone.ca_rotations as u64), "repeat `kgents identity rotate`"),
        ("rotations of keys", names(&undone.key_rotations), "if the earlier key has leaked, replace it again"),
        ("possible erasures", count(undone.erasures as u64), "repeat `kgents compliance erase` for those since the backup"),
        ("releases of holds", names(&undone.holds_released), "they are in force again"),
        ("registered agents", names(&undone.agents_registered), "repeat `kgents agents add`"),
        ("new API keys", names(&undone.keys_created), "replace them with `kgents keys create`"),
        ("audit records", count(undone.audit_records), "sidecars ship theirs again, and a GAP covers the rest"),
        ("tokens spent", count(undone.tokens_spent), "they were another mesh's"),
    ];
    let rows = rows.iter().filter(|(_, value, _)| !value.is_empty());
    rows.map(|(label, value, remedy)| format!("  {label}: {value}; {remedy}"))
        .collect()
}

fn kept_rows(kept: &KeptChanges) -> Vec<String> {
    let users_removed = kept
        .users_removed
        .iter()
        .map(|user| display_path(user).into_owned())
        .collect();
    let named = [
        ("revoked API keys", &kept.keys_revoked),
        ("removed users", &users_removed),
        ("revoked sidecars", &kept.revocations),
        ("retired keys", &kept.key_rotations),
        ("legal holds", &kept.holds_placed),
        ("removed agents", &kept.agents_removed),
        ("evicted clusters", &kept.clusters_evicted),
        ("paused agents", &kept.agents_paused),
        ("stopped requests", &kept.requests_stopped),
        (
            "deleted policies and revoked grants",
            &kept.policies_deleted,
        ),
    ];
    let named = named.into_iter().filter(|(_, all)| !all.is_empty());
    let counted = [
        ("erasures of data subjects", kept.erasures as u64),
        (
            "erased caller IDs (several for one email address)",
            kept.callers_erased as u64,
        ),
        ("expired audit records", kept.audit_records_expired),
        ("tokens spent", kept.tokens_spent),
    ];
    let counted = counted.into_iter().filter(|(_, count)| *count > 0);
    let pending = (kept.erasures_pending > 0).then(|| {
        format!(
            "  pending erasures: {}; repeat `kgents compliance erase` for each once no legal hold \
             is in place",
            kept.erasures_pending
        )
    });
    let whole = [
        ("the suspension of API keys and grants", kept.suspension),
        ("the Kubernetes resources", kept.kubernetes_resources),
    ];
    let whole = whole.into_iter().filter(|(_, is_kept)| *is_kept);
    named
        .map(|(label, all)| format!("  {label}: {}", names(all)))
        .chain(counted.map(|(label, count)| format!("  {label}: {count}")))
        .chain(pending)
        .chain(whole.map(|(label, _)| format!("  {label}")))
        .collect()
}
