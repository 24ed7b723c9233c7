//! `kgents router forget`: erases a caller's question text from the history and from feedback.

use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;

use kgents_api_keys::Addresses;
use kgents_audit::Keys;
use kgents_audit::erased::Tombstone;
use kgents_audit::keys::INPUT_FILE;
use kgents_backup::unaudited::Command;
use kgents_history::Secrets;
use kgents_learning::{Feedback, StoredModel};
use kgents_nucleus::HISTORY;
use kgents_records::store::Store;
use kgents_types::NucleusOperation::{ListFeedback, UndoFeedback};
use kgents_types::caller::{
    self, CallerId, CallerName, CallerRef, KUBERNETES_PREFIX, OAUTH_PREFIX_DEFAULT, display_path,
    is_spiffe_id,
};
use kgents_types::error_chain;
use serde_json::{Value, json};

use super::Context;
use super::feedback::{WITHHELD, is_withheld};
use super::replay::config_in;
use crate::cli::ForgetArgs;
use crate::config::paths::STATE_FILE;
use crate::config::run::{self, Found};
use crate::exit::{Exit, Failure};
use crate::output::safe;

pub async fn run(args: &ForgetArgs, context: &Context) -> Result<Exit, Failure> {
    let mut target = find_target(&args.caller, context)?;
    let skipped = add_login(&mut target, &context.data_dir)?;
    let mut tombstones = Tombstones {
        data_dir: &context.data_dir,
        written: HashSet::new(),
    };
    let had_key = destroy_keys(&target, &mut tombstones, &context.data_dir)?;
    let feedback = match run::find(&context.data_dir) {
        Found::Running(_) => undo_feedback(&target, &mut tombstones, context).await?,
        _ => erase_stored_feedback(&target, &mut tombstones, &context.data_dir)?,
    };
    let erased = had_key || feedback > 0;
    let mut result = json!({ "caller": target.id, "erased": erased, "feedback": feedback });
    if let Some(fields) = result.as_object_mut().filter(|_| !skipped.is_empty()) {
        fields.insert("skipped_logins".to_owned(), json!(skipped));
    }
    context.output.show(&result, |_| {
        let caller = safe(&display_path(target.id.as_str()));
        match (erased, feedback) {
            (false, _) => format!("no question text is stored for {caller}"),
            (true, 0) => format!("erased the question text of {caller}"),
            _ => format!("erased the question text and the feedback of {caller}"),
        }
    });
    for login in &skipped {
        context.output.note(&format!(
            "a login has had this address, but may be another person's; if it is hers, run \
             `kgents router forget {}`",
            safe(&caller::shell_word(login))
        ));
    }
    Ok(Exit::Done)
}

/// The callers whose text is erased. An email address can stand for several.
struct Target<'a> {
    name: &'a CallerName,
    /// The caller that the name means as it stands.
    id: CallerId,
    /// Every ID that follows from the name, including `id`, and the only login with that address.
    ids: Vec<CallerId>,
    /// The prefix of the OAuth issuer's users, if the mesh is known to have an issuer.
    issuer_prefix: Option<String>,
}

impl<'a> Target<'a> {
    fn new(
        name: &'a CallerName,
        home: &str,
        issuer_prefix: Option<String>,
    ) -> Result<Self, caller::Error> {
        let mut prefixes = vec![KUBERNETES_PREFIX];
        prefixes.extend(issuer_prefix.as_deref());
        Ok(Self {
            name,
            id: name.id(home, &prefixes)?,
            ids: name.ids(home, &prefixes)?,
            issuer_prefix,
        })
    }

    /// Parses a stored SPIFFE ID, if it is one of the callers. An address matches in any case.
    fn select(&self, stored: &str) -> Option<CallerId> {
        let caller = CallerRef::of(stored)?;
        // A stopped mesh's mesh.yaml may be unknown, so the default prefix is assumed.
        let issuer_prefix = self.issuer_prefix.as_deref();
        let prefixes = [
            KUBERNETES_PREFIX,
            issuer_prefix.unwrap_or(OAUTH_PREFIX_DEFAULT),
        ];
        let is_selected = caller.kind() == self.id.kind()
            && caller.trust_domain() == self.id.parts().trust_domain()
            && self.name.matches(caller, &prefixes);
        let id = caller.to_id();
        (is_selected || self.ids.contains(&id)).then_some(id)
    }
}

fn find_target<'a>(name: &'a CallerName, context: &Context) -> Result<Target<'a>, Failure> {
    // A SPIFFE ID needs no settings, so it also works while mesh.yaml is invalid.
    let target = if is_spiffe_id(name.as_str()) {
        Target::new(name, "", None)
    } else {
        // The stored IDs have the trust domain of the mesh that ran last, whatever the current folder is.
        let mesh_dir = kgents_backup::last_mesh_folder(&context.data_dir);
        let mesh = config_in(mesh_dir.filter(|folder| folder.is_dir()), context)?.mesh;
        let issuer_prefix = mesh.oauth.map(|oauth| oauth.prefix);
        Target::new(name, mesh.trust_domain.get(), issuer_prefix)
    };
    target.map_err(|error| {
        Failure::new(Exit::Usage, "USAGE", safe(&error.to_string()))
            .hint("`kgents audit search` shows the names under which people have called")
    })
}

/// Adds the single sign-on user who has had the target's address, if there is no doubt about her.
/// Returns the names of the logins that are left out.
fn add_login(target: &mut Target<'_>, data_dir: &Path) -> Result<Vec<String>, Failure> {
    let documents = kgents_cli_base::state::open(data_dir)?.documents();
    let addresses = Addresses::open(&documents, target.id.parts().trust_domain());
    let addresses = addresses.map_err(|error| {
        let message = format!("cannot read the addresses of users: {error}");
        Failure::new(Exit::Failed, "STATE", message)
    })?;
    let address = target.name.as_str();
    target.ids.extend(addresses.sole_user(address));
    let logins = addresses.users(address).into_iter();
    let skipped = logins.filter(|login| target.select(login.as_str()).is_none());
    Ok(skipped
        .map(|login| login.display_name().into_owned())
        .collect())
}

/// Writes one tombstone for each caller, before its data is deleted.
struct Tombstones<'a> {
    data_dir: &'a Path,
    written: HashSet<CallerId>,
}

impl Tombstones<'_> {
    fn add(&mut self, caller: &CallerId) -> Result<(), Failure> {
        if self.written.insert(caller.clone()) {
            write_tombstone(caller, self.data_dir)?;
        }
        Ok(())
    }
}

/// Has later restores erase the same data in their backup, and the leader audit the erasure. A mesh that
/// has never run has no backup.
fn write_tombstone(caller: &CallerId, data_dir: &Path) -> Result<(), Failure> {
    let failure = |error: &dyn std::error::Error| {
        let name = caller.display_name();
        let message = format!("cannot record the erasure for `{name}`: {error}");
        Failure::new(Exit::Failed, "STATE", message)
    };
    let documents = kgents_cli_base::state::open(data_dir)?.documents();
    let identity = documents.folder("identity");
    if identity
        .read(INPUT_FILE)
        .map_err(|error| failure(&error))?
        .is_none()
    {
        return Ok(());
    }
    let keys = Keys::load_or_create(identity).map_err(|error| failure(&error))?;
    let at_ms = crate::clock::now_ms();
    let hash = keys.input_hash(caller.as_str().as_bytes()).to_string();
    let tombstone = Tombstone {
        at_ms,
        caller: Some(hash.clone()),
        is_questions_only: true,
        ..Tombstone::default()
    };
    let command = Command::ForgetQuestions {
        caller: hash,
        at_ms,
    };
    tombstone
        .write(&documents)
        .and_then(|()| command.submit(&documents, at_ms))
        .map_err(|error| failure(&error))
}

/// Destroys the keys of the callers' text in the history. Returns whether there was one.
fn destroy_keys(
    target: &Target<'_>,
    tombstones: &mut Tombstones<'_>,
    data_dir: &Path,
) -> Result<bool, Failure> {
    let failure = |error: std::io::Error| {
        let message = format!("cannot destroy the key of `{}`: {error}", target.name);
        Failure::new(Exit::Failed, "HISTORY", message)
    };
    let mut secrets = Secrets::of(&data_dir.join(HISTORY));
    let subjects = secrets.subjects().map_err(failure)?;
    let stored = subjects.iter().filter_map(|subject| target.select(subject));
    let mut had_key = false;
    // An ID without a key here gets a tombstone too, since a backup can have its text.
    for caller in target.ids.iter().cloned().chain(stored) {
        tombstones.add(&caller)?;
        had_key |= secrets.destroy(caller.as_str()).map_err(failure)?;
    }
    Ok(had_key)
}

/// Deletes the callers' feedback in the running mesh, and counts it.
async fn undo_feedback(
    target: &Target<'_>,
    tombstones: &mut Tombstones<'_>,
    context: &Context,
) -> Result<usize, Failure> {
    let mesh = context.mesh()?;
    let mut count = 0;
    // Deleting an entry brings back the one that it superseded.
    loop {
        let listing: Value = mesh.call_route(ListFeedback.route(), "", &()).await?;
        let entries = listing.get("feedback").and_then(Value::as_array);
        let selected: Vec<(CallerId, &str)> = entries
            .into_iter()
            .flatten()
            .filter_map(|entry| {
                let author = target.select(entry.get("who")?.as_str()?)?;
                Some((author, entry.get("id")?.as_str()?))
            })
            .collect();
        if selected.is_empty() {
            if is_withheld(&listing) {
                let name = safe(target.name.as_str());
                let message = format!("cannot find all feedback of `{name}`: {WITHHELD}");
                return Err(Failure::new(Exit::Denied, "DENIED", message)
                    .hint("repeat the command as an administrator"));
            }
            return Ok(count);
        }
        for (author, id) in selected {
            tombstones.add(&author)?;
            let _: Value = mesh.call_route(UndoFeedback.route(), id, &()).await?;
            count += 1;
        }
    }
}

/// Deletes the callers' feedback in a stopped mesh, with the stored model, and counts it.
fn erase_stored_feedback(
    target: &Target<'_>,
    tombstones: &mut Tombstones<'_>,
    data_dir: &Path,
) -> Result<usize, Failure> {
    let failure = |why: String| {
        let message = format!("cannot delete the feedback of `{}`: {why}", target.name);
        Failure::new(Exit::Failed, "STATE", message).hint("run this where the mesh is running")
    };
    let state = kgents_cli_base::state::open(data_dir)?;
    let path = data_dir.join(STATE_FILE);
    let store = match state.tables() {
        Some(tables) => Store::in_database(tables, data_dir),
        None if path.is_file() => {
            Store::open(&path).map_err(|error| failure(error_chain(&error)))?
        }
        None => return Ok(0),
    };
    let feedback = Feedback::open(Arc::new(store)).map_err(|error| failure(error_chain(&error)))?;
    let authors: HashSet<CallerId> = feedback
        .all()
        .iter()
        .filter_map(|entry| target.select(&entry.who))
        .collect();
    if authors.is_empty() {
        return Ok(0);
    }
    for author in &authors {
        tombstones.add(author)?;
    }
    if state.database().is_some() {
        return Err(failure(
            "only the leader may change it in a database".to_owned(),
        ));
    }
    // First, so that repeating an interrupted command finds the feedback again.
    let cleared = StoredModel::of(&state.documents()).clear();
    cleared.map_err(|error| failure(error_chain(&error)))?;
    let mut count = 0;
    for author in &authors {
        let erased = feedback.erase(author.as_str(), &HashSet::new());
        count += erased.map_err(|error| failure(error.message))?;
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_address_selects_the_users_of_other_issuers() {
        for (name, stored, is_selected) in [
            ("ada@example.com", "m/users/ada_40example.com", true),
            ("ada@example.com", "m/users/Ada_40Example.com", true),
            ("ada@example.com", "m/users/sso.ADA_40example.com", true),
            ("ada@example.com", "m/users/k8s.ada_40example.com", true),
            ("ada@example.com", "m/users/bob_40example.com", false),
            ("sso.ada@example.com", "m/users/ada_40example.com", false),
            ("ada", "m/users/ada", true),
            ("ada", "m/users/Ada", false),
            ("ada", "m/users/sso.ada", false),
            ("ada", "m/agents/ada", false),
            ("ada", "other/users/ada", false),
            ("/agents/ada", "m/agents/ada", true),
        ] {
            let name = name.parse().unwrap();
            let target = Target::new(&name, "m", Some("sso.".to_owned())).unwrap();
            let selected = target.select(&format!("spiffe://{stored}"));
            assert_eq!(selected.is_some(), is_selected, "{name}, {stored}");
        }
    }
}
