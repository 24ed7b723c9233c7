//! Converts the configuration to the settings of TLS and sidecars.

use super::cards;
use crate::Failure;
use kgents_admin::monitor::upkeep::Certificates;
use kgents_config::Config;
use kgents_listener::plaintext;
use kgents_sidecar_api::{PemFiles, Settings};
use kgents_types::error_chain;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Validates and converts the settings of a mesh that listens at `listen`.
pub fn settings(config: &Config, listen: SocketAddr) -> Result<Settings, Failure> {
    let mesh = &config.mesh;
    let invalid = |message: &str| Failure::new("MESH_FILE", format!("mesh.yaml: {message}"));
    let path = |file: &String| in_mesh_folder(config, file);
    if mesh.tls.certificate.is_some() != mesh.tls.key.is_some() {
        return Err(invalid(
            "set both `tls.certificate` and `tls.key`, or neither",
        ));
    }
    let svid_ttl = mesh.sidecars.svid_ttl.get();
    let age_max = mesh.sidecars.max_age.get();
    if svid_ttl < Duration::from_secs(4) || age_max < Duration::from_secs(2) {
        return Err(invalid(
            "`sidecars.svid_ttl` must be at least `4s`, and `sidecars.max_age` at least `2s`",
        ));
    }
    let spiffe_socket = mesh
        .sidecars
        .spiffe_socket
        .as_deref()
        .map(str::parse)
        .transpose()
        .map_err(|error| {
            invalid(&format!(
                "`sidecars.spiffe_socket` must be like `unix:///run/spire/agent.sock`: {error}"
            ))
        })?;
    let host = |url: String| {
        Some(
            url.parse::<http::Uri>()
                .ok()?
                .host()?
                .trim_matches(['[', ']'])
                .to_owned(),
        )
    };
    let local = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
    let hosts: std::collections::BTreeSet<_> = cards::base_urls(config, listen)
        .into_iter()
        .filter_map(host)
        .chain(local)
        .collect();
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    Ok(Settings {
        trust_domain: mesh.trust_domain.get().to_owned(),
        hosts: hosts.into_iter().collect(),
        certificate: mesh
            .tls
            .certificate
            .as_ref()
            .map(path)
            .zip(mesh.tls.key.as_ref().map(path)),
        plaintext: plaintext_rule(config, listen),
        trust: mesh.sidecars.trust.iter().map(path).collect(),
        spiffe_socket,
        svid_ttl,
        age_max,
        allowance_tokens: mesh.sidecars.allowance,
        published: kgents_peer::items::Settings {
            cluster: mesh.cluster.get().to_owned(),
            locality: super::locality(config),
            accept: mesh.thresholds.accept as f32,
            fallback: mesh.fallback.as_ref().map(|name| name.get().to_owned()),
            strict: mesh.audit.strict,
            body_bytes_max: usize::try_from(mesh.limits.body).unwrap_or(usize::MAX),
            claim_tokens_max: Some(mesh.limits.claim_tokens),
            timeout_ms: millis(mesh.upstreams.timeout.get()),
            age_ms_max: millis(age_max),
            accepts_pod_ids: mesh.sidecars.accept_pod_ids,
            mesh_namespace: mesh
                .kubernetes
                .as_ref()
                .map(|it| it.namespace.get().to_owned()),
            has_credit: true,
            encoder: None,
            delegation: mesh.delegation.settings(),
        },
    })
}

/// Who may use plain HTTP at the listener with the address `listen`.
pub(crate) const fn plaintext_rule(config: &Config, listen: SocketAddr) -> plaintext::Rule {
    plaintext::Rule {
        requires_tls: config.mesh.tls.is_required(),
        listen: listen.ip(),
    }
}

/// Reads the certificates and keys that `settings` name. An error names the setting.
pub fn pem_files(settings: &Settings) -> Result<PemFiles, Failure> {
    PemFiles::read(settings).map_err(|error| {
        Failure::new(
            "MESH_FILE",
            format!("mesh.yaml: {}", error_chain(&error)),
        )
        .hint("name readable PEM files, relative to the mesh folder; a key must belong to its certificate")
    })
}

/// The certificate files whose expiry the mesh watches.
pub(crate) fn certificates(config: &Config) -> Certificates {
    let path = |file: &String| in_mesh_folder(config, file);
    Certificates {
        listener: config.mesh.tls.certificate.as_ref().map(path),
        trust: config.mesh.sidecars.trust.iter().map(path).collect(),
    }
}

fn in_mesh_folder(config: &Config, file: &str) -> PathBuf {
    let folder = config.mesh_dir.as_deref();
    folder.unwrap_or(Path::new(".")).join(file)
}
