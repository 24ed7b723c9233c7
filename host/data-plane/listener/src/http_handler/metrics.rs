//! Serves a registry in OpenMetrics 1.0 or the Prometheus text format 0.0.4, by content negotiation.

use std::collections::HashMap;

use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use prometheus_client::registry::Registry;

use super::{Body, text};

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The metrics of a registry, in the format that the request's `Accept` header prefers.
pub fn metrics(registry: &Registry, request: &HeaderMap) -> Response<Body> {
    let mut page = String::new();
    if prometheus_client::encoding::text::encode(&mut page, registry).is_err() {
        return text(StatusCode::INTERNAL_SERVER_ERROR, "metrics\n");
    }
    let accept = request.get_all(header::ACCEPT).iter();
    let accept: Vec<&str> = accept.filter_map(|line| line.to_str().ok()).collect();
    let (kind, page) = if accept.is_empty() || prefers_open_metrics(&accept.join(",")) {
        (OPEN_METRICS, page)
    } else {
        (PROMETHEUS, to_prometheus(&page))
    };
    let mut response = text(StatusCode::OK, &page);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(header::VARY, HeaderValue::from_static("accept"));
    response
}

/// Whether to serve OpenMetrics: if it has a higher weight than the text format, or is listed
/// explicitly with an equal one. Prometheus falls back to the text format. Source: RFC 9110
/// §12.5.1.
fn prefers_open_metrics(accept: &str) -> bool {
    let accept = accept.to_ascii_lowercase();
    let weight = |media_type: &str| {
        let weights = accept.split(',').filter_map(|range| {
            let mut parts = range.split(';').map(str::trim);
            (parts.next() == Some(media_type)).then(|| {
                let q = parts.find_map(|part| part.strip_prefix("q=")?.parse().ok());
                q.unwrap_or(1.0)
            })
        });
        weights.reduce(f32::max)
    };
    let most_specific =
        |ranges: &[&str]| ranges.iter().find_map(|range| weight(range)).unwrap_or(0.0);
    let plain = most_specific(&["text/plain", "text/*", "*/*"]);
    match weight("application/openmetrics-text") {
        Some(named) => named > 0.0 && named >= plain,
        None => most_specific(&["application/*", "*/*"]) > plain,
    }
}

/// Converts OpenMetrics to the text format, which names a family after its samples and has no
/// exemplars, units or `# EOF`.
fn to_prometheus(page: &str) -> String {
    let types: HashMap<&str, &str> = page
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '))
        .collect();
    let convert = |line: &str| {
        let Some(comment) = line.strip_prefix("# ") else {
            return Some(format!("{}\n", without_exemplar(line)));
        };
        let (keyword, rest) = comment.split_once(' ')?;
        let (name, help) = rest.split_once(' ')?;
        let (suffix, kind) = match *types.get(name)? {
            "counter" => ("_total", "counter"),
            "info" => ("_info", "gauge"),
            kind @ ("gauge" | "histogram" | "summary") => ("", kind),
            _ => ("", "untyped"),
        };
        match keyword {
            "HELP" => Some(format!("# HELP {name}{suffix} {help}\n")),
            "TYPE" => Some(format!("# TYPE {name}{suffix} {kind}\n")),
            _ => None,
        }
    };
    page.lines().filter_map(convert).collect()
}

/// Truncates a sample line at the first `#` outside a label value.
fn without_exemplar(sample: &str) -> &str {
    let mut is_quoted = false;
    let mut is_escaped = false;
    let mut parts = sample.split(|character| {
        is_quoted ^= character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        character == '#' && !is_quoted
    });
    parts.next().unwrap_or(sample).trim_end()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_with_the_higher_weight_is_served() {
        let prometheus = "application/openmetrics-text;version=1.0.0;q=0.5,\
            application/openmetrics-text;version=0.0.1;q=0.4,text/plain;version=0.0.4;q=0.3,*/*;q=0.2";
        for (accept, expected) in [
            (prometheus, true),
            ("Application/OpenMetrics-Text, */*", true),
            ("text/plain;q=0, */*", true),
            ("text/plain;version=0.0.4", false),
            ("application/openmetrics-text; q=0.3, text/*; q=0.9", false),
            ("application/openmetrics-text;q=0", false),
            ("application/vnd.google.protobuf", false),
            ("*/*", false),
        ] {
            assert_eq!(prefers_open_metrics(accept), expected, "{accept}");
        }
    }

    #[test]
    fn the_text_format_has_no_exemplars_and_names_counters_by_their_samples() {
        let page = "# HELP a Calls.\n# TYPE a counter\n# UNIT a calls\n\
            a_total{b=\"\\\" # {\"} 1 # {trace_id=\"7\"} 0.5\n# EOF\n";
        assert_eq!(
            to_prometheus(page),
            "# HELP a_total Calls.\n# TYPE a_total counter\na_total{b=\"\\\" # {\"} 1\n"
        );
    }
}
