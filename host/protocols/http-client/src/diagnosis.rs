//! Classifies the errors of outgoing connections, for hyper's clients and for reqwest's. Pure.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::time::{Duration, UNIX_EPOCH};

use kgents_types::{Cause, Failure, FailureKind};
use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, InvalidMessage};

/// Why a request got no response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnosis {
    /// `None` for an error that is not recognized.
    pub cause: Option<Cause>,
    /// A clause about the server, without its address: "its certificate expired on 2027-03-03".
    pub why: String,
}

impl Diagnosis {
    /// A diagnosis with a known cause.
    pub fn new(cause: Cause, why: impl Into<String>) -> Self {
        let cause = Some(cause);
        let why = why.into();
        Self { cause, why }
    }

    /// Classifies an error by the outermost of its sources that is recognized.
    #[must_use]
    pub fn of(error: &(dyn Error + 'static)) -> Self {
        sources(error).find_map(recognize).unwrap_or_else(|| Self {
            cause: None,
            why: "the connection failed".to_owned(),
        })
    }

    /// Like [`Self::of`], for the error of a connection that was never established.
    #[must_use]
    pub fn of_connecting(error: &(dyn Error + 'static)) -> Self {
        let found = Self::of(error);
        // Only a TLS handshake reads from a new connection.
        let why =
            "it closed the connection during the TLS handshake, so its port may not serve TLS";
        match found.cause {
            Some(Cause::ConnectionClosed) => Self::new(Cause::Tls, why),
            _ => found,
        }
    }

    /// The diagnosis of a proxy that cannot be reached, or refuses the tunnel.
    #[must_use]
    pub fn proxy() -> Self {
        let why = "cannot connect through the proxy that `HTTPS_PROXY` or `HTTP_PROXY` names";
        Self::new(Cause::Proxy, why)
    }

    /// The diagnosis of a plain HTTP request to a port that answers a TLS handshake.
    #[must_use]
    pub fn expects_tls() -> Self {
        Self::new(
            Cause::ExpectsTls,
            "its URL says `http`, but its port serves TLS",
        )
    }

    /// An `Unreachable` failure. `subject` begins the message, as in "`expenses`".
    #[must_use]
    pub fn failure(&self, subject: &str) -> Failure {
        let message = match self.cause {
            Some(Cause::ConnectionClosed) => format!("{subject} dropped the connection"),
            _ => format!("{subject} cannot be reached: {}", self.why),
        };
        let mut failure = Failure::new(FailureKind::Unreachable, message);
        failure.hint = self.fix().map(str::to_owned);
        self.cause.into_iter().fold(failure, Failure::caused_by)
    }

    /// What mends the cause, whatever kind of server it is.
    #[must_use]
    pub fn fix(&self) -> Option<&'static str> {
        Some(match self.cause? {
            Cause::NameNotResolved => "correct the host name in its URL",
            Cause::ConnectionRefused => "start it, or correct the port in its URL",
            Cause::NoRoute => "check its host, and the firewalls and network policies on the way",
            Cause::ConnectionClosed => "see its log, since it may have crashed",
            Cause::Proxy => "check the proxy's URL and password, or list the host in `NO_PROXY`",
            Cause::UnknownIssuer => {
                "start the mesh with its CA in the file that `SSL_CERT_FILE` names"
            }
            Cause::CertificateExpired => "renew its certificate, or correct the mesh's clock",
            Cause::CertificateName => "use a host name in its URL that its certificate lists",
            Cause::NotTls => "use `http://` in its URL, or the port that serves TLS",
            Cause::ExpectsTls => "use `https://` in its URL",
            Cause::Tls => "check its TLS settings; the mesh needs TLS 1.2 or 1.3",
            Cause::WrongProtocol => "check the scheme, port and binding of its URL",
            _ => return None,
        })
    }
}

/// An error and all its sources, as one line.
#[must_use]
pub fn source_chain(error: &(dyn Error + 'static)) -> String {
    let mut texts: Vec<String> = sources(error).map(ToString::to_string).collect();
    // Some errors repeat their source.
    texts.dedup_by(|source, outer| outer.ends_with(source.as_str()));
    texts.join(": ")
}

/// Whether the error of a handshake shows that the server speaks TLS.
#[must_use]
pub fn is_from_tls_server(error: &(dyn Error + 'static)) -> bool {
    use rustls::Error::{AlertReceived, InvalidCertificate};
    let mut errors = sources(error).filter_map(|error| error.downcast_ref());
    errors.any(|error| matches!(error, InvalidCertificate(_) | AlertReceived(_)))
}

/// Whether a response is the page that nginx, Go or Apache sends for plain HTTP on a TLS port.
#[must_use]
pub fn asks_for_tls(status: u16, body: &str) -> bool {
    let pages = [
        "sent to HTTPS port",
        "to an HTTPS server",
        "SSL-enabled server port",
    ];
    status == 400 && pages.iter().any(|page| body.contains(page))
}

fn sources<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    // The `source` of an I/O error skips the error that it wraps.
    std::iter::successors(Some(error), |&error| {
        match error.downcast_ref::<io::Error>() {
            Some(error) => error.get_ref().map(|inner| inner as &(dyn Error + 'static)),
            None => error.source(),
        }
    })
}

fn recognize(error: &(dyn Error + 'static)) -> Option<Diagnosis> {
    if let Some(error) = error.downcast_ref::<rustls::Error>() {
        return Some(of_tls(error));
    }
    let closed = (Cause::ConnectionClosed, "it dropped the connection");
    let silent = (Cause::NoRoute, "the connection attempt timed out");
    let (cause, why) = if let Some(error) = error.downcast_ref::<io::Error>() {
        match error.kind() {
            ErrorKind::ConnectionRefused => (
                Cause::ConnectionRefused,
                "the connection was refused, so nothing listens on its port",
            ),
            ErrorKind::HostUnreachable
            | ErrorKind::NetworkUnreachable
            | ErrorKind::AddrNotAvailable => (Cause::NoRoute, "there is no route to its host"),
            ErrorKind::TimedOut => silent,
            ErrorKind::ConnectionReset
            | ErrorKind::ConnectionAborted
            | ErrorKind::BrokenPipe
            | ErrorKind::UnexpectedEof => closed,
            _ => return None,
        }
    } else if let Some(error) = error.downcast_ref::<hyper::Error>() {
        if error.is_parse() {
            (Cause::WrongProtocol, "its response is not HTTP/1.1")
        } else if error.source().is_some() {
            // A TLS alert can arrive after the handshake.
            return None;
        } else {
            closed
        }
    } else if error
        .downcast_ref::<reqwest::Error>()
        .is_some_and(reqwest::Error::is_timeout)
    {
        silent
    } else {
        // hyper-util does not export the types of these errors.
        match error.to_string().as_str() {
            "dns error" => (Cause::NameNotResolved, "DNS cannot resolve its host name"),
            text if text.starts_with("tunnel error") => return Some(Diagnosis::proxy()),
            _ => return None,
        }
    };
    Some(Diagnosis::new(cause, why))
}

fn of_tls(error: &rustls::Error) -> Diagnosis {
    use CertificateError as Certificate;
    let date = |time: &UnixTime| {
        let time = humantime::format_rfc3339(UNIX_EPOCH + Duration::from_secs(time.as_secs()));
        time.to_string()
            .chars()
            .take("YYYY-MM-DD".len())
            .collect::<String>()
    };
    let rustls::Error::InvalidCertificate(problem) = error else {
        return match error {
            rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => Diagnosis::new(
                Cause::NotTls,
                "its URL says `https`, but its port does not serve TLS",
            ),
            rustls::Error::AlertReceived(AlertDescription::CertificateRequired) => {
                Diagnosis::new(Cause::Tls, "it requires a client certificate")
            }
            _ => Diagnosis::new(Cause::Tls, format!("the TLS handshake failed ({error})")),
        };
    };
    let (cause, what) = match problem {
        Certificate::ExpiredContext { not_after, .. } => (Cause::CertificateExpired, format!("expired on {}", date(not_after))),
        Certificate::NotValidYetContext { not_before, .. } => (Cause::CertificateExpired, format!("is not valid before {}", date(not_before))),
        Certificate::Expired | Certificate::NotValidYet => (Cause::CertificateExpired, "has expired, or is not valid yet".to_owned()),
        Certificate::NotValidForName | Certificate::NotValidForNameContext { .. } => (Cause::CertificateName, "is for another host name".to_owned()),
        Certificate::UnknownIssuer | Certificate::BadSignature => (Cause::UnknownIssuer, "is not signed by a trusted CA".to_owned()),
        // `openssl req -x509` makes such a certificate by default.
        Certificate::Other(other) if other.to_string() == "CaUsedAsEndEntity" => (Cause::UnknownIssuer, "is not signed by a trusted CA: it is a CA's own (`CA:TRUE`), which a server cannot use".to_owned()),
        _ => (Cause::Tls, format!("is invalid ({problem})")),
    };
    Diagnosis::new(cause, format!("its certificate {what}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_classified_through_its_wrappers() {
        let at = |seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        let expired = CertificateError::ExpiredContext {
            time: at(1_900_000_000),
            not_after: at(1_804_032_000),
        };
        let tls = |error: rustls::Error| io::Error::other(io::Error::other(error));
        for (error, cause, why) in [
            (
                tls(expired.into()),
                Some(Cause::CertificateExpired),
                "expired on 2027-03-03",
            ),
            (
                tls(InvalidMessage::InvalidContentType.into()),
                Some(Cause::NotTls),
                "`https`",
            ),
            (
                ErrorKind::HostUnreachable.into(),
                Some(Cause::NoRoute),
                "no route",
            ),
            (
                ErrorKind::TimedOut.into(),
                Some(Cause::NoRoute),
                "timed out",
            ),
            (
                io::Error::other("10.0.0.1 is odd"),
                None,
                "the connection failed",
            ),
        ] {
            let found = Diagnosis::of(&error);
            assert!(found.cause == cause && found.why.contains(why), "{found:?}");
        }
    }
}
