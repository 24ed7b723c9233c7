//! `kgents card`: verify, sign and show signed agent cards.

mod source;

use std::path::Path;

use kgents_card_signing::{
    Form, KeySet, PrivateKey, jwks, protected, read_json, sign, signed, with_signatures,
};
use kgents_directory::{Signature, SignatureStatus};
use kgents_registry::trust::{Signer, SignerKeys, Trust};
use serde::Serialize;
use serde_json::{Value, json};
use source::{Card, Fetcher};

use super::Context;
use crate::cli::{CardCommand, CardShowArgs, CardSignArgs, CardVerifyArgs};
use crate::config::run::{self, Found};
use crate::config::values::KeySource;
use crate::config::{self, MeshFile, folder, mesh_file};
use crate::exit::{Exit, Failure};
use crate::output::{Style, one_line, safe};
use crate::up::trusted;

pub async fn run(command: CardCommand, context: &Context) -> Result<Exit, Failure> {
    match command {
        CardCommand::Verify(args) => verify(&args, context).await,
        CardCommand::Sign(args) => sign_card(&args, context),
        CardCommand::Show(args) => show(&args, context).await,
    }
}

/// The result of `card verify`.
#[derive(Serialize)]
struct Answer<'a> {
    #[serde(flatten)]
    signature: Signature<'a>,
    card: &'a str,
}

async fn verify(args: &CardVerifyArgs, context: &Context) -> Result<Exit, Failure> {
    let fetcher = Fetcher::new()?;
    let card = source::read(&args.card, context, &fetcher).await?;
    let trust = trust(args, &card, context)?;
    for wanted in trust.wanted(&card.bytes) {
        let keys = KeySet::read(&fetcher.get(&wanted.url).await?);
        let keys = keys.map_err(|error| {
            let message = format!("`{}` contains no usable public key: {error}", wanted.url);
            failed("KEY", message).hint("expected a JWKS with ES256, EdDSA or RS256 keys")
        })?;
        trust.learn(wanted, Some(keys));
    }
    let status = trust.judge(&card.bytes);
    let answer = Answer {
        signature: status.shown(),
        card: &card.from,
    };
    context
        .output
        .show(&answer, |style| verdict(&card.from, &status, style));
    let is_verified = status.signer().is_some();
    Ok(if is_verified {
        Exit::Done
    } else {
        Exit::Failed
    })
}

/// Returns the trusted signers: the `--key` arguments, else the mesh's keys for a card that it
/// serves, else the signers in mesh.yaml.
fn trust(args: &CardVerifyArgs, card: &Card, context: &Context) -> Result<Trust, Failure> {
    let keys = &args.keys;
    if let (Some((url, text)), true) = (&card.served_with, keys.is_empty()) {
        let keys = KeySet::read(text.get().as_bytes());
        let keys = SignerKeys::Known(keys.map_err(|error| failed("KEY", error.to_string()))?);
        let name = url.clone();
        return Ok(Trust::new(&[Signer { name, keys }], &[]));
    }
    if keys.is_empty() {
        let (cards, dir) = configured_signers(context)?;
        let issuers: Vec<String> = cards.issuers.iter().map(ToString::to_string).collect();
        return Ok(Trust::new(&trusted(&cards, dir.as_deref())?, &issuers));
    }
    let signer = |source: &KeySource| {
        let keys = match source {
            KeySource::Url(url) => SignerKeys::At(url.to_string()),
            KeySource::File(file) => {
                let bytes = source::file(&context.environment.current_dir, Path::new(file))?;
                let keys = KeySet::read(&bytes).map_err(|error| {
                    failed(
                        "KEY",
                        format!("`{file}` contains no usable public key: {error}"),
                    )
                    .hint("expected a JWK, JWKS or PEM file with an ES256, EdDSA or RS256 key")
                })?;
                SignerKeys::Known(keys)
            }
        };
        let name = source.to_string();
        Ok(Signer { name, keys })
    };
    let signers: Result<Vec<Signer>, Failure> = keys.iter().map(signer).collect();
    Ok(Trust::new(&signers?, &[]))
}

/// Reads `cards` from the mesh.yaml of the running local mesh, or else of the default mesh folder.
fn configured_signers(
    context: &Context,
) -> Result<(mesh_file::Cards, Option<std::path::PathBuf>), Failure> {
    let dir = match run::find(&context.data_dir) {
        Found::Running(run) if context.remote.is_none() => run.mesh_dir,
        _ => context.default_mesh_dir(),
    };
    let mesh = match &dir {
        Some(dir) => folder::read_mesh(dir)
            .map_err(|mistakes| super::failure_of(&config::Problems::Mistakes(mistakes)))?,
        None => MeshFile::default(),
    };
    if mesh.cards.signers.is_empty() && mesh.cards.issuers.is_empty() {
        let message = "no trusted signers are configured in mesh.yaml";
        return Err(failed("NO_SIGNERS", message)
            .hint("pass the signer's public key with --key, or add it under `cards.signers`"));
    }
    Ok((mesh.cards, dir))
}

fn verdict(card: &str, status: &SignatureStatus, style: &Style) -> String {
    match status {
        SignatureStatus::Verified(verified) => {
            let mut text = format!(
                "{} {} is signed by {}\n{} {}, key {}, {} form",
                style.green("verified"),
                safe(card),
                style.bold(&one_line(&verified.signer)),
                style.dim("signature   "),
                verified.algorithm,
                one_line(&verified.key_id),
                verified.form,
            );
            if !verified.not_covered.is_empty() {
                let members = one_line(&verified.not_covered.join(", "));
                text.push_str(&format!(
                    "\n{}  {members}: these fields could have been modified",
                    style.yellow("not covered")
                ));
            }
            text
        }
        SignatureStatus::Unsigned | SignatureStatus::Own => {
            format!("{} {} is not signed", style.red("unverified"), safe(card))
        }
        SignatureStatus::Unverified { why, .. } => {
            format!("{} {}: {}", style.red("unverified"), safe(card), safe(why))
        }
    }
}

fn sign_card(args: &CardSignArgs, context: &Context) -> Result<Exit, Failure> {
    let dir = &context.environment.current_dir;
    let key = source::file(dir, &args.key)?;
    let mut key = PrivateKey::of_pem(&String::from_utf8_lossy(&key)).map_err(|error| {
        failed(
            "KEY",
            format!("cannot sign with `{}`: {error}", args.key.display()),
        )
        .hint(
            "generate a key: openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 \
             -out card.key",
        )
    })?;
    if let Some(id) = &args.key_id {
        key.id.clone_from(id);
    }
    let card = source::file(dir, &args.card)?;
    let card = String::from_utf8_lossy(&card);
    let jku = args.jku.as_ref().map(|url| url.get());
    let signatures = sign(card.as_bytes(), &key, jku);
    let signed = signatures.and_then(|signatures| with_signatures(&card, &signatures));
    let signed = signed.map_err(|error| {
        failed("CARD", format!("`{}`: {error}", args.card.display()))
            .hint("expected an A2A card in JSON, as the agent serves it")
    })?;
    if let Some(file) = &args.jwks {
        std::fs::write(dir.join(file), jwks([&key]) + "\n").map_err(|error| {
            failed(
                "FILE",
                format!("cannot write `{}`: {error}", file.display()),
            )
        })?;
    }
    // Ignore `--output`: reformatting would change the signed card.
    context.output.write(&signed);
    Ok(Exit::Done)
}

async fn show(args: &CardShowArgs, context: &Context) -> Result<Exit, Failure> {
    let card = source::read(args, context, &Fetcher::new()?).await?;
    let documents = source::documents(&card)?;
    let all: Vec<Value> = documents
        .iter()
        .map(|bytes| describe(bytes, &card.from))
        .collect::<Result<_, _>>()?;
    let text = |style: &Style| {
        let texts: Vec<String> = all.iter().map(|shown| shown_text(shown, style)).collect();
        texts.join("\n\n")
    };
    match all.as_slice() {
        [only] => context.output.show(only, text),
        _ => context.output.show(&all, text),
    }
    Ok(Exit::Done)
}

/// Describes a card and its unverified signature headers.
fn describe(bytes: &[u8], from: &str) -> Result<Value, Failure> {
    let unreadable = |why: String| failed("CARD", format!("`{from}`: {why}"));
    let json = read_json(bytes).map_err(|error| unreadable(error.to_string()))?;
    let signatures: Vec<Value> = protected(&json)
        .into_iter()
        .map(|header| match header {
            Ok(header) => json!({
                "algorithm": header.algorithm.name(),
                "key_id": header.key_id,
                "key_set": header.key_set,
            }),
            Err(fault) => json!({ "code": fault.code(), "reason": fault.to_string() }),
        })
        .collect();
    let left_out = signed(&json, Form::Sdk).map_err(|error| unreadable(error.to_string()))?;
    Ok(json!({ "signatures": signatures, "left_out_by_sdks": left_out.left_out, "card": json }))
}

/// Converts a resource or an older card to the A2A 1.0 fields that are shown. Returns `None` if
/// the mesh would reject the card.
fn as_current(card: &Value) -> Option<Value> {
    let card = kgents_codecs::Card::parse(kgents_types::Payload::of(card)).ok()?;
    let interfaces = card.interfaces.iter();
    let interfaces: Vec<Value> = interfaces
        .map(|one| json!({ "protocolBinding": one.binding, "url": one.url }))
        .collect();
    Some(
        json!({ "name": card.name, "description": card.description, "supportedInterfaces": interfaces, "skills": card.skills }),
    )
}

fn shown_text(shown: &Value, style: &Style) -> String {
    let text = |value: &Value, name: &str| {
        let text = value.get(name).and_then(Value::as_str);
        text.map(one_line).unwrap_or_default()
    };
    let items =
        |value: Option<&Value>| value.and_then(Value::as_array).cloned().unwrap_or_default();
    let card = shown.get("card").unwrap_or(&Value::Null);
    let written = || match card.get("spec").zip(card.pointer("/metadata/name")) {
        Some((spec, name)) => {
            json!({ "name": name, "description": spec.get("description"), "skills": spec.get("skills") })
        }
        None => card.clone(),
    };
    let card = &as_current(card).unwrap_or_else(written);
    let mut lines = vec![format!(
        "{}  {}",
        style.bold(&text(card, "name")),
        text(card, "description")
    )];
    let mut fact = |name: &str, value: String| {
        lines.push(format!("{}  {value}", style.dim(&format!("{name:<10}"))));
    };
    for interface in items(card.get("supportedInterfaces")) {
        let binding = text(&interface, "protocolBinding");
        let url = text(&interface, "url");
        fact("interface", format!("{binding}  {url}"));
    }
    for skill in items(card.get("skills")) {
        fact(
            "skill",
            format!("{}  {}", text(&skill, "id"), text(&skill, "description")),
        );
    }
    let signatures = items(shown.get("signatures"));
    if signatures.is_empty() {
        fact("signature", "none".to_owned());
    }
    for signature in signatures {
        let summary = match (text(&signature, "reason"), text(&signature, "key_set")) {
            (reason, _) if !reason.is_empty() => reason,
            (_, at) => {
                let at = if at.is_empty() {
                    at
                } else {
                    format!(", published at {at}")
                };
                let algorithm = text(&signature, "algorithm");
                let key = text(&signature, "key_id");
                format!("{algorithm}, key {key}{at}")
            }
        };
        fact("signature", summary);
    }
    let left_out = items(shown.get("left_out_by_sdks"));
    if !left_out.is_empty() {
        let names: Vec<String> = left_out
            .iter()
            .filter_map(Value::as_str)
            .map(safe)
            .collect();
        fact(
            "left out",
            format!("{} (not covered by SDK signatures)", names.join(", ")),
        );
    }
    lines.push(style.dim("signatures were not verified; use `kgents card verify`"));
    lines.join("\n")
}

fn failed(code: &str, message: impl Into<String>) -> Failure {
    Failure::new(Exit::Failed, code, message)
}
