//! Reads the `OTEL_*` variables. Pure.
//!
//! An empty variable counts as unset. An invalid one is ignored with a warning that never quotes
//! its value. Enum values are case-insensitive, and a `TRACES` variable overrides the general one.
//! Source: OpenTelemetry specification, "Environment Variable Specification" and "OTLP Exporter".

use std::time::Duration;

use kgents_ports::trace::Propagators;
use opentelemetry_sdk::trace::Sampler;
use percent_encoding::percent_decode_str;
use reqwest::Url;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};

/// The timeout used when 0 ("no limit") is configured.
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// How spans are exported.
pub(crate) struct Export {
    /// The collector's URL. For HTTP it includes the path.
    pub endpoint: String,
    pub is_grpc: bool,
    pub headers: HeaderMap,
    pub timeout: Duration,
    /// The path of a PEM file with the roots to trust.
    pub certificate: Option<String>,
    pub sampler: Sampler,
    /// Attributes; a later one replaces an earlier one.
    pub resource: Vec<(String, String)>,
    pub queue_size: usize,
    pub batch_size: usize,
    pub delay: Duration,
}

/// Reads environment variables, and collects warnings about invalid ones.
pub(crate) struct Variables<F> {
    get: F,
    pub warnings: Vec<String>,
}

impl<F: Fn(&str) -> Option<String>> Variables<F> {
    pub const fn new(get: F) -> Self {
        Self {
            get,
            warnings: Vec::new(),
        }
    }

    /// Reads the propagators, which apply even without an exporter.
    pub fn propagators(&mut self) -> Propagators {
        let known = ["tracecontext", "baggage", "none"];
        self.choices("OTEL_PROPAGATORS", &known)
            .map_or(Propagators::ALL, |chosen| Propagators {
                trace_context: chosen.contains(&"tracecontext"),
                baggage: chosen.contains(&"baggage"),
            })
    }

    /// `None` if spans are not exported.
    pub fn export(&mut self) -> Option<Export> {
        let exporters = self.choices("OTEL_TRACES_EXPORTER", &["otlp", "none"]);
        if self.read("OTEL_SDK_DISABLED", "true or false", boolean) == Some(true)
            || exporters
                .as_ref()
                .is_some_and(|names| !names.contains(&"otlp"))
        {
            return None;
        }
        let protocol = |text: &str| choice(text, &["grpc", "http/protobuf"]);
        let is_grpc = self.otlp("PROTOCOL", "grpc or http/protobuf", protocol) == Some("grpc");
        let endpoint = self.endpoint(is_grpc, exporters.is_some())?;
        self.otlp("COMPRESSION", "none", |text| choice(text, &["none"]));
        for name in ["CLIENT_CERTIFICATE", "CLIENT_KEY"] {
            self.otlp(name, "no value, since mutual TLS is not supported", |_| {
                None::<()>
            });
        }
        let attributes = self.read("OTEL_RESOURCE_ATTRIBUTES", PAIRS, pairs);
        let service = self.text("OTEL_SERVICE_NAME");
        let service = service.map(|name| ("service.name".to_owned(), name));
        let mut size = |name, default| {
            let positive = |text: &str| text.parse::<usize>().ok().filter(|size| *size > 0);
            let size = self.read(name, "a positive number", positive);
            size.unwrap_or(default).min(1 << 20)
        };
        Some(Export {
            queue_size: size("OTEL_BSP_MAX_QUEUE_SIZE", 4096),
            batch_size: size("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", 512),
            delay: self
                .read("OTEL_BSP_SCHEDULE_DELAY", MILLISECONDS, duration)
                .unwrap_or(Duration::from_secs(1)),
            timeout: match self.otlp("TIMEOUT", MILLISECONDS, duration) {
                Some(Duration::ZERO) => TIMEOUT_MAX,
                timeout => timeout.unwrap_or(Duration::from_secs(10)),
            },
            headers: self.otlp("HEADERS", PAIRS, headers).unwrap_or_default(),
            certificate: self.otlp("CERTIFICATE", "a path", |text| Some(text.to_owned())),
            sampler: self.sampler(),
            resource: attributes.into_iter().flatten().chain(service).collect(),
            endpoint,
            is_grpc,
        })
    }

    /// Reads the endpoint. The default applies only if `OTEL_TRACES_EXPORTER` is set (`is_named`).
    fn endpoint(&mut self, is_grpc: bool, is_named: bool) -> Option<String> {
        let scheme = match self.otlp("INSECURE", "true or false", boolean) {
            Some(true) => "http",
            _ => "https",
        };
        let url = |text: &str| {
            let url = if is_grpc && !text.contains("://") {
                Url::parse(&format!("{scheme}://{text}"))
            } else {
                Url::parse(text)
            };
            url.ok()
                .filter(|url| matches!(url.scheme(), "http" | "https"))
        };
        let expected = "an http or https URL";
        if let Some(url) = self.read("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", expected, url) {
            return Some(url.into());
        }
        let default = if is_grpc {
            "http://localhost:4317"
        } else {
            "http://localhost:4318"
        };
        let mut base = self
            .read("OTEL_EXPORTER_OTLP_ENDPOINT", expected, url)
            .or_else(|| url(default).filter(|_| is_named))?;
        if !is_grpc {
            let path = format!("{}/v1/traces", base.path().trim_end_matches('/'));
            base.set_path(&path);
        }
        Some(base.into())
    }

    fn sampler(&mut self) -> Sampler {
        const NAMES: [&str; 6] = [
            "always_on",
            "always_off",
            "traceidratio",
            "parentbased_always_on",
            "parentbased_always_off",
            "parentbased_traceidratio",
        ];
        let name = self
            .read("OTEL_TRACES_SAMPLER", &NAMES.join(", "), |text| {
                choice(text, &NAMES)
            })
            .unwrap_or("parentbased_always_on");
        let ratio = |text: &str| {
            text.parse::<f64>()
                .ok()
                .filter(|ratio| (0.0..=1.0).contains(ratio))
        };
        let root = match name.trim_start_matches("parentbased_") {
            "always_on" => Sampler::AlwaysOn,
            "always_off" => Sampler::AlwaysOff,
            _ => Sampler::TraceIdRatioBased(
                self.read("OTEL_TRACES_SAMPLER_ARG", "a ratio from 0 to 1", ratio)
                    .unwrap_or(1.0),
            ),
        };
        if name.starts_with("parentbased_") {
            Sampler::ParentBased(Box::new(root))
        } else {
            root
        }
    }

    /// The known items of a list; `None` if it has none.
    fn choices(&mut self, name: &str, known: &[&'static str]) -> Option<Vec<&'static str>> {
        let text = self.text(name)?;
        let items = text
            .split(',')
            .map(str::trim)
            .filter(|item| !item.is_empty());
        let items: Vec<_> = items.map(|item| choice(item, known)).collect();
        if items.contains(&None) {
            let known = known.join(", ");
            self.warnings.push(format!(
                "ignoring unsupported items of `{name}`: expected {known}"
            ));
        }
        let chosen: Vec<_> = items.into_iter().flatten().collect();
        (!chosen.is_empty()).then_some(chosen)
    }

    fn otlp<T>(
        &mut self,
        name: &str,
        expected: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Option<T> {
        self.read(
            &format!("OTEL_EXPORTER_OTLP_TRACES_{name}"),
            expected,
            &parse,
        )
        .or_else(|| self.read(&format!("OTEL_EXPORTER_OTLP_{name}"), expected, &parse))
    }

    fn read<T>(
        &mut self,
        name: &str,
        expected: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Option<T> {
        let parsed = parse(&self.text(name)?);
        if parsed.is_none() {
            self.warnings
                .push(format!("ignoring `{name}`: expected {expected}"));
        }
        parsed
    }

    fn text(&self, name: &str) -> Option<String> {
        Some((self.get)(name)?.trim().to_owned()).filter(|text| !text.is_empty())
    }
}

const MILLISECONDS: &str = "a number of milliseconds";
const PAIRS: &str = "NAME=VALUE,NAME=VALUE";

fn choice(text: &str, known: &[&'static str]) -> Option<&'static str> {
    known
        .iter()
        .copied()
        .find(|name| name.eq_ignore_ascii_case(text))
}

fn boolean(text: &str) -> Option<bool> {
    choice(text, &["true", "false"]).map(|name| name == "true")
}

fn duration(text: &str) -> Option<Duration> {
    Some(Duration::from_millis(text.parse().ok()?).min(TIMEOUT_MAX))
}

/// Names and values are percent-encoded.
fn pairs(text: &str) -> Option<Vec<(String, String)>> {
    let decode = |text: &str| {
        Some(
            percent_decode_str(text.trim())
                .decode_utf8()
                .ok()?
                .into_owned(),
        )
    };
    let pair = |item: &str| {
        let (name, value) = item.split_once('=')?;
        decode(name)
            .filter(|name| !name.is_empty())
            .zip(decode(value))
    };
    let items = text.split(',').filter(|item| !item.trim().is_empty());
    items.map(pair).collect()
}

fn headers(text: &str) -> Option<HeaderMap> {
    let header = |(name, value): (String, String)| {
        HeaderName::try_from(name)
            .ok()
            .zip(HeaderValue::try_from(value).ok())
    };
    pairs(text)?.into_iter().map(header).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Variables as `NAME=VALUE` with spaces between them, and `OTLP_` for `EXPORTER_OTLP_`.
    fn variables(text: &str) -> Variables<impl Fn(&str) -> Option<String>> {
        Variables::new(move |name: &str| {
            let name = name
                .strip_prefix("OTEL_")?
                .replace("EXPORTER_OTLP_", "OTLP_");
            let mut all = text.split(' ').filter_map(|one| one.split_once('='));
            all.rfind(|(known, _)| *known == name)
                .map(|(_, value)| value.to_owned())
        })
    }

    #[test]
    fn variables_are_read_as_the_specification_says() {
        for (text, expected, warnings) in [
            ("", "http://c:1/v1/traces {} 10s ParentBased(AlwaysOn)", 0),
            ("OTLP_ENDPOINT=", "off", 0),
            ("OTLP_ENDPOINT=c:1", "off", 1),
            (
                "OTLP_ENDPOINT= TRACES_EXPORTER=OTLP",
                "http://localhost:4318/v1/traces",
                0,
            ),
            (
                "OTLP_ENDPOINT=http://c/a/ OTLP_TRACES_ENDPOINT=",
                "http://c/a/v1/traces",
                0,
            ),
            ("OTLP_TRACES_ENDPOINT=http://d/in", "http://d/in ", 0),
            ("OTLP_PROTOCOL=GRPC OTLP_ENDPOINT=c:1", "https://c:1/ ", 0),
            (
                "OTLP_PROTOCOL=grpc OTLP_ENDPOINT=c:1 OTLP_INSECURE=True",
                "http://c:1/ ",
                0,
            ),
            (
                "OTLP_PROTOCOL=grpc OTLP_TRACES_PROTOCOL=http/protobuf",
                "/v1/traces",
                0,
            ),
            (
                "OTLP_PROTOCOL=http/json OTLP_COMPRESSION=gzip",
                "/v1/traces",
                2,
            ),
            ("SDK_DISABLED=TRUE", "off", 0),
            ("SDK_DISABLED=1", "/v1/traces", 1),
            ("TRACES_EXPORTER=None", "off", 0),
            ("TRACES_EXPORTER=zipkin", "/v1/traces", 1),
            (
                "OTLP_HEADERS=a=x%20y= OTLP_TRACES_HEADERS=",
                r#"{"a": "x y="}"#,
                0,
            ),
            (
                "OTLP_HEADERS=a=1 OTLP_TRACES_HEADERS=b=2",
                r#"{"b": "2"}"#,
                0,
            ),
            ("OTLP_HEADERS=a:secret", "{}", 1),
            ("OTLP_TIMEOUT=5s BSP_MAX_QUEUE_SIZE=-1", " 10s ", 2),
            ("OTLP_TIMEOUT=0", " 86400s ", 0),
            ("TRACES_SAMPLER=ALWAYS_OFF", " AlwaysOff", 0),
            ("TRACES_SAMPLER=xray", "ParentBased(AlwaysOn)", 1),
            (
                "TRACES_SAMPLER=parentbased_traceidratio",
                "(TraceIdRatioBased(1.0))",
                0,
            ),
            (
                "TRACES_SAMPLER=traceidratio TRACES_SAMPLER_ARG=0.5",
                " TraceIdRatioBased(0.5)",
                0,
            ),
            (
                "TRACES_SAMPLER=traceidratio TRACES_SAMPLER_ARG=50",
                "Based(1.0)",
                1,
            ),
            (
                "SERVICE_NAME=b RESOURCE_ATTRIBUTES=service.name=a%2C",
                r#"[("service.name", "a,"), ("service.name", "b")]"#,
                0,
            ),
        ] {
            let text = format!("OTLP_ENDPOINT=http://c:1 {text}");
            let mut variables = variables(&text);
            let shown = variables.export().map_or("off".to_owned(), |export| {
                let Export {
                    endpoint,
                    headers,
                    timeout,
                    sampler,
                    resource,
                    ..
                } = export;
                format!("{endpoint} {headers:?} {timeout:?} {sampler:?} {resource:?}")
            });
            assert!(shown.contains(expected), "{text}: {shown}");
            assert_eq!(variables.warnings.len(), warnings, "{text}");
            assert!(!variables.warnings.concat().contains("secret"));
        }
    }

    #[test]
    fn unknown_propagators_are_ignored() {
        for (text, expected) in [
            ("PROPAGATORS=", [true, true]),
            ("PROPAGATORS=b3", [true, true]),
            ("PROPAGATORS=b3,TraceContext", [true, false]),
            ("PROPAGATORS=none", [false, false]),
        ] {
            let found = variables(text).propagators();
            assert_eq!([found.trace_context, found.baggage], expected, "{text}");
        }
    }
}
