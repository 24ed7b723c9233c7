//! Warnings of API keys and certificates that are about to expire.

use std::time::Duration;

use kgents_svid::{Authorities, KeyRequest, Subject, files};
use kgents_tests::{Mesh, until};

use super::{assert_has, setup};
use crate::in_process::TestClock;
use crate::keys::Key;
use crate::sidecars::identity::now_ms;

const DAY: Duration = Duration::from_secs(86_400);

/// The message of `CredentialsExpiring`, if it fires.
fn alert(mesh: &Mesh) -> Option<String> {
    let status = mesh.client().get("/v1/status").json();
    let mut alerts = status["alerts"].as_array().unwrap().iter();
    let found = alerts.find(|alert| alert["name"] == "CredentialsExpiring")?;
    Some(found["message"].as_str().unwrap().to_owned())
}

fn problems(mesh: &Mesh) -> String {
    mesh.admin_client().get("/problems").text().to_string()
}

#[test]
#[ignore = "slow"]
fn a_key_in_use_raises_an_alert_near_its_expiry_until_it_is_revoked() {
    let clock = TestClock::new();
    let mesh = clock.start(setup("", &[]));
    let create = || Key::create(&mesh, &["--user", "sam", "--ttl", "20m"]);
    let used = create();
    let unused = create();
    assert_eq!(used.client(&mesh).get("/v1/keys").status, 200);
    assert!(!problems(&mesh).contains(&used.id));
    clock.advance(Duration::from_secs(16 * 60));
    let message = until("the alert", || alert(&mesh));
    let expected = format!(
        "API keys: 1, certificates: 0; see `kgents check` ({})",
        used.id
    );
    assert_eq!(message, expected);
    let found = problems(&mesh);
    assert!(
        found.contains(&used.id) && !found.contains(&unused.id),
        "{found}"
    );
    let path = format!("/v1/keys/{}", used.id);
    assert_eq!(mesh.client().request("DELETE", &path).send().status, 200);
    assert!(!problems(&mesh).contains(&used.id));
}

#[test]
#[ignore = "slow"]
fn certificates_raise_an_alert_near_their_expiry_until_they_are_replaced() {
    let yaml = "tls: { certificate: tls.crt, key: tls.key }\nsidecars: { trust: [ca.pem] }";
    let mut mesh = Mesh::folders(setup(yaml, &[]));
    // The CA and the listener's certificate both last a year.
    let install = |mesh: &Mesh, age_days: u32| {
        let issued_ms = now_ms() - (DAY * age_days).as_millis() as u64;
        let signer = Authorities::generate("mesh.local", issued_ms).unwrap();
        let KeyRequest { key, request } = KeyRequest::generate().unwrap();
        let subject = Subject {
            id: "spiffe://mesh.local/web",
            hosts: &[],
            ttl: DAY * 365,
        };
        let certificate = signer.issue(&request, subject, issued_ms).unwrap();
        mesh.write(
            "tls.key",
            &files::to_pem(&[key]).replace("CERTIFICATE", "PRIVATE KEY"),
        );
        mesh.write("tls.crt", &files::to_pem(&[certificate]));
        files::to_pem(&crate::sidecars::identity::bundle(&signer))
    };
    let old_ca = install(&mesh, 360);
    mesh.write("ca.pem", &old_ca);
    mesh.up();
    let message = until("the alert", || alert(&mesh));
    for part in [
        "API keys: 0, certificates: 2; see `kgents check` (",
        "tls.crt, ",
        "ca.pem)",
    ] {
        assert_has(&message, part);
    }
    assert_has(mesh.log(), "tls.crt` expires at");
    assert_has(mesh.cli(&["check"]).stdout, "ca.pem");
    mesh.write("ca.pem", &(old_ca + install(&mesh, 0).as_str()));
    until("the alert to end", || alert(&mesh).is_none().then_some(()));
}
