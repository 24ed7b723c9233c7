//! Gives the same URL, environment and files to `psql` and to kgents, and compares their logins.

use std::fs;
use std::process::Command;

use kgents_tests::postgres::PASSWORD;
use kgents_tests::process::{free_address, has, run};
use kgents_tests::{Mesh, Postgres, Setup, until};

use super::lead;

/// `issue NAME COMMON_NAME CA [EXTENSIONS] [DAYS]` follows PostgreSQL's manual. Without extensions,
/// OpenSSL before 3.2 makes a certificate of version 1. `crl CA NAME…` prints a CRL.
const FUNCTIONS: &str = r#"
umask 077
new='-nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256'
root() { openssl req -x509 $new -subj "/CN=$2" -keyout $1.key -out $1.crt; }
issue() {
  printf "$4" > ext
  openssl req $new -subj "/CN=$2" -keyout $1.key |
    openssl x509 -req -CA $3.crt -CAkey $3.key -CAcreateserial -days ${5:-2} ${4:+-extfile ext} -out $1.crt
  [ $3 = ca ] || cat $3.crt >> $1.crt
}
crl() {
  printf '[ca]\ndefault_ca=d\n[d]\ndatabase=index\ndefault_md=sha256\ndefault_crl_days=2' > conf; : > index
  ca="openssl ca -config conf -cert $1.crt -keyfile $1.key"; shift
  for name; do $ca -revoke $name.crt >&2; done
  $ca -gencrl $dates
}
"#;

struct Rig {
    server: Postgres,
    /// Never started. Its scratch folder is the clients' home and working folder.
    mesh: Mesh,
}

impl Rig {
    fn start() -> Option<Self> {
        let server = has("openssl").then(Postgres::start).flatten()?;
        server.set("log_connections", "on");
        let rig = Self {
            server,
            mesh: Mesh::folders(Setup::default()),
        };
        rig.shell("root ca ca; root other ca; mkdir .postgresql");
        Some(rig)
    }

    fn expand(&self, text: &str) -> String {
        let (ip, port) = self.server.address().split_once(':').unwrap();
        text.replace("{ip}", ip)
            .replace("{port}", port)
            .replace("{password}", PASSWORD)
    }

    fn shell(&self, script: &str) {
        let mut shell = Command::new("sh");
        shell.args(["-ec", &format!("{FUNCTIONS}{}", self.expand(script))]);
        run(shell.current_dir(self.mesh.scratch())).unwrap();
    }

    /// Restarts the server with the certificate `server` that the script makes.
    fn present(&mut self, script: &str) {
        self.shell(script);
        for name in ["server.crt", "server.key", "ca.crt"] {
            self.server.put(
                name,
                &fs::read_to_string(self.mesh.scratch().join(name)).unwrap(),
            );
        }
        self.server.sql("alter system set ssl = on");
        self.server.stop();
        self.server.up();
    }

    /// Takes effect at the next restart.
    fn admit(&self, rule: &str) {
        self.server.put(
            "pg_hba.conf",
            &format!("host all postgres all scram-sha-256\n{rule}\n"),
        );
    }

    /// `case` is `[VARIABLE=VALUE…] URL`, or has only the query of a URL for `db.corp.test`. Returns
    /// the server's description of the login, or else the client's output.
    fn log_in(&self, mut client: Command, case: &str) -> Result<String, String> {
        let case = self.expand(&format!(" {case}").replace(
            " ?",
            " postgres://kgents:{password}@db.corp.test:{port}/postgres?hostaddr={ip}&",
        ));
        let (variables, url) = case.rsplit_once(' ').unwrap();
        let home = self.mesh.scratch();
        client
            .env_clear()
            .env("HOME", home)
            .env("PGAPPNAME", "test");
        client.envs(variables.split(' ').filter_map(|pair| pair.split_once('=')));
        let before = self.server.log().len();
        let output = run(client.current_dir(home).arg(url)).unwrap_or_else(|output| output);
        assert!(!output.contains(PASSWORD), "{output}");
        let log = self.server.log();
        let login = log[before..].split_once("connection authorized: ");
        let login = login
            .filter(|_| output.contains("holds no mesh"))
            .ok_or(output)?;
        Ok(login.1.split([',', '\n']).next().unwrap().to_owned())
    }

    /// `refusal` is part of kgents's error, or empty if the login must succeed.
    #[track_caller]
    fn kgents(&self, case: &str, refusal: &str) -> Option<String> {
        let mut kgents = self.mesh.command();
        kgents
            .args(["state", "export", "--state-key"])
            .arg(self.server.key_file())
            .arg("--state");
        let login = self.log_in(kgents, case);
        let is_expected = match &login {
            Ok(_) => refusal.is_empty(),
            Err(error) => !refusal.is_empty() && error.contains(refusal),
        };
        assert!(is_expected, "{case}: {login:?}, not `{refusal}`");
        login.ok()
    }

    #[track_caller]
    fn both(&self, case: &str, refusal: &str) {
        let mut psql = self.server.psql();
        psql.args(["-Xwc", "select 'holds no mesh'"]);
        let expected = self.log_in(psql, case);
        assert_eq!(
            self.kgents(case, refusal),
            expected.clone().ok(),
            "{case}: {expected:?}"
        );
    }
}

const FULL: &str = "?sslmode=verify-full&sslrootcert=ca.crt";
const SERVER: &str = "issue server db.corp.test ca";

#[test]
#[ignore = "slow"]
fn each_sslmode_acts_as_in_psql_and_the_default_verifies() {
    let Some(mut rig) = Rig::start() else { return };
    rig.both("?sslmode=prefer", "");
    rig.both("PGSSLMODE=require ?", "TLS");
    rig.kgents("?", "TLS");
    rig.present(SERVER);
    for mode in [
        "disable",
        "allow",
        "prefer",
        "require",
        "verify-ca",
        "verify-full",
    ] {
        let refusal = |is_refused| if is_refused { "unknown issuer" } else { "" };
        let verifies = mode.starts_with("verify");
        rig.both(&format!("?sslmode={mode}"), refusal(verifies));
        rig.both(&format!("PGSSLROOTCERT=ca.crt ?sslmode={mode}"), "");
        rig.both(
            &format!("?sslmode={mode}&sslrootcert=other.crt"),
            refusal(verifies || mode == "require"),
        );
    }
    rig.both(
        "?sslmode=require&channel_binding=require&ssl_max_protocol_version=TLSv1.2",
        "",
    );
    rig.both(
        "?sslmode=disable&channel_binding=require",
        "channel binding",
    );
    rig.both("?sslmode=verify-ca&sslrootcert=absent.crt", "absent.crt");
    rig.kgents("?", "unknown issuer");
    rig.kgents("SSL_CERT_FILE=ca.crt ?sslrootcert=system", "");
    rig.kgents(
        "SSL_CERT_FILE=ca.crt ?sslmode=verify-ca&host=other",
        "is not for",
    );
    rig.kgents("?sslrootcert=system&sslmode=require", "unknown issuer");
    rig.shell(r"{ printf '\357\273\277'; sed 's/$/\r/' ca.crt other.crt; } > .postgresql/root.crt");
    rig.both("?sslmode=verify-full", "");
    rig.admit("hostssl all all all scram-sha-256");
    rig.present("");
    rig.both("?sslmode=allow", "");
    rig.both(&rig.server.url(), "");
    rig.both("?sslmode=disable", "pg_hba.conf");
}

#[test]
#[ignore = "slow"]
fn the_certificates_that_psql_accepts_are_accepted_and_no_others() {
    let Some(mut rig) = Rig::start() else { return };
    let below =
        |extensions| format!("issue sub sub ca '{extensions}'; issue server db.corp.test sub");
    for (script, refusal) in [
        ("issue server '*.CORP.test' ca", ""),
        ("issue server '*.test' ca", "is not for"),
        ("issue server x ca subjectAltName=DNS:db.corp.test", ""),
        (&format!("{SERVER} subjectAltName=DNS:x"), "is not for"),
        (&format!("{SERVER} subjectAltName=IP:192.0.2.1"), ""),
        (&format!("{SERVER} basicConstraints=CA:TRUE"), ""),
        (&format!("{SERVER} extendedKeyUsage=clientAuth"), "usage"),
        (&format!("{SERVER} 1.2.3=critical,ASN1:NULL"), "unsupported"),
        (&format!("{SERVER} '' 0"), "expired"),
        ("issue server db.corp.test other", "unknown issuer"),
        ("root server db.corp.test", "unknown issuer"),
        (&below("basicConstraints=CA:TRUE,pathlen:0"), ""),
        (&below(""), "not a CA"),
        (&below("basicConstraints=CA:FALSE"), "not a CA"),
        (
            &below(r"basicConstraints=CA:TRUE\nkeyUsage=cRLSign"),
            "usage",
        ),
        (
            &below(r"basicConstraints=CA:TRUE\nnameConstraints=permitted;DNS:x.test"),
            "constraint",
        ),
        (
            "issue top top ca basicConstraints=CA:TRUE,pathlen:0
          issue sub sub top basicConstraints=CA:TRUE; issue server db.corp.test sub",
            "constraint",
        ),
    ] {
        println!("{script}");
        rig.present(script);
        if refusal == "expired" {
            // A certificate is valid throughout its last second.
            let issued = fs::metadata(rig.mesh.scratch().join("server.crt"))
                .unwrap()
                .modified()
                .unwrap();
            until("the expiry", || {
                (issued.elapsed().ok()?.as_secs() > 1).then_some(())
            });
        }
        rig.both(FULL, refusal);
    }
    rig.present("root server {ip}");
    rig.both("?sslmode=verify-full&sslrootcert=server.crt&host={ip}", "");
    rig.both("?sslmode=verify-full&sslrootcert=server.crt", "is not for");
    rig.both("?sslmode=verify-ca&sslrootcert=server.crt", "");
}

#[test]
#[ignore = "slow"]
fn a_crl_acts_as_in_psql() {
    let Some(mut rig) = Rig::start() else { return };
    rig.present("issue sub sub ca basicConstraints=CA:TRUE; issue server x sub subjectAltName=DNS:db.corp.test");
    let expired =
        "dates='-crl_lastupdate 20200101000000Z -crl_nextupdate 20200102000000Z'; crl ca; crl sub";
    for (script, refusal) in [
        ("crl ca; crl sub", ""),
        ("crl ca; crl sub server", "revoked"),
        ("crl ca sub; crl sub", "revoked"),
        ("crl other; crl sub", "no current"),
        (expired, "no current"),
    ] {
        rig.shell(&format!("({script}) > all.crl"));
        rig.both(&format!("{FULL}&sslcrl=all.crl"), refusal);
    }
    for (revoked, refusal) in [("", ""), ("server", "revoked")] {
        rig.shell(&format!(
            "mkdir -p d; crl ca > d/a.crl; crl sub {revoked} > d/b.crl; openssl rehash d"
        ));
        rig.both(&format!("{FULL}&sslcrldir=d"), refusal);
    }
    rig.kgents(&format!("{FULL}&sslcrl=absent.crl"), "absent.crl");
    rig.kgents("?sslmode=require&sslcrl=all.crl", "sslrootcert");
}

#[test]
#[ignore = "slow"]
fn hosts_variables_and_password_files_act_as_in_psql() {
    let Some(mut rig) = Rig::start() else { return };
    let bare = "postgres://kgents@{ip}:{port}/postgres";
    let absent = free_address();
    rig.shell(r"printf '*:1:*:*:no\r\n{ip}:{port}:postgres:kgents:{password}\r\n' > pass; cp pass open; chmod 644 open");
    rig.both(bare, "password");
    rig.both(
        &format!("{bare}?passfile=pass&application_name=a%20b+c"),
        "",
    );
    rig.both(&format!("PGPASSFILE=open {bare}"), "chmod 600");
    rig.both(
        &format!("PGPASSWORD=no {bare}?passfile=pass"),
        "password authentication",
    );
    rig.shell("mv pass .pgpass");
    rig.both(
        "PGHOST={ip} PGPORT={port} PGUSER=kgents PGDATABASE=postgres postgres://",
        "",
    );
    rig.both(
        &format!("postgres://x@{absent}/x?host={{ip}}&port={{port}}&user=kgents&dbname=postgres"),
        "",
    );
    rig.both(
        &format!(
            "postgres://kgents@{absent},{{ip}}:{{port}}/postgres?target_session_attrs=primary"
        ),
        "",
    );
    rig.both(
        &format!("{bare}?connect_timeout=0&keepalives_count=3&gssencmode=disable"),
        "",
    );
    rig.both(&format!("PGOPTIONS=-cnope=1 {bare}"), "nope");
    rig.both(
        &format!("{bare}?target_session_attrs=standby"),
        "target_session_attrs",
    );
    let folder = rig.server.sql("show data_directory");
    rig.server.sql(&format!(
        "alter system set unix_socket_directories = '{folder}'"
    ));
    rig.present(SERVER);
    rig.both(
        &format!("PGPASSWORD={PASSWORD} {bare}?host={folder}&sslmode=verify-full"),
        "",
    );
}

#[test]
#[ignore = "slow"]
fn client_certificates_act_as_in_psql_and_rotate_with_their_ca() {
    let Some(mut rig) = Rig::start() else { return };
    let issue = "root ca ca; issue server {ip} ca; issue me kgents ca";
    rig.admit("hostssl all all all cert");
    rig.server.sql("alter system set ssl_ca_file = 'ca.crt'");
    rig.present(issue);
    rig.shell(
        "cp me.key open.key; chmod 644 open.key; openssl pkey -in me.key -outform DER -out der.key",
    );
    rig.both("?sslmode=require", "client certificate");
    for (key, refusal) in [
        ("me", ""),
        ("der", ""),
        ("open", "chmod 600"),
        ("ca", "not the key"),
    ] {
        rig.both(
            &format!("?sslmode=require&sslcert=me.crt&sslkey={key}.key"),
            refusal,
        );
    }
    // Kubernetes mounts a Secret so: root owns it, and the pod's group reads it.
    rig.shell(
        "cp me.crt .postgresql/postgresql.crt; install -m 440 me.key .postgresql/postgresql.key",
    );
    rig.both(
        "?sslmode=require",
        if rustix::process::geteuid().is_root() {
            ""
        } else {
            "chmod 600"
        },
    );
    rig.kgents("?sslmode=require&sslcertmode=disable", "client certificate");

    let url = rig.server.url();
    let home = rig.mesh.scratch().display();
    let url = format!("{url}?sslrootcert={home}/ca.crt&sslcert={home}/me.crt&sslkey={home}/me.key");
    let (database, _lease) = lead(&rig.server, &url);
    rig.present(issue);
    database.documents().write("document", b"text").unwrap();
}
