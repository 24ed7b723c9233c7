//! The files of the web console, embedded in the binary. They are served as written, with no build
//! step and no Node.js. `console/assets/vendor/` has Preact with htm, uPlot and dagre.

macro_rules! assets {
    ($($path:literal),*) => { [$(($path, include_bytes!(concat!("../console/assets/", $path)).as_slice())),*] };
}

/// The content type and bytes of a file, by its path below `/ui/`.
pub fn file(path: &str) -> Option<(&'static str, &'static [u8])> {
    let all = assets![
        "index.html",
        "icon.svg",
        "style.css",
        "app.js",
        "api.js",
        "widgets.js",
        "range.js",
        "chart.js",
        "activity.js",
        "spending.js",
        "overview.js",
        "map.js",
        "map-layout.js",
        "traffic.css",
        "access.js",
        "agents.js",
        "alerts.js",
        "budgets.js",
        "call.js",
        "conversation.js",
        "explain.js",
        "keys.js",
        "home.js",
        "connections.js",
        "login.js",
        "policies.js",
        "schema-form.js",
        "playground.js",
        "audit.js",
        "request.js",
        "requests.js",
        "proposals.js",
        "approvals.js",
        "display.js",
        "signals.js",
        "compliance.js",
        "vendor/LICENSES.txt",
        "vendor/dagre.js",
        "vendor/preact.js",
        "vendor/uplot.js",
        "vendor/uplot.css"
    ];
    let path = if path.is_empty() { "index.html" } else { path };
    let content_type = match path.rsplit_once('.')?.1 {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "txt" => "text/plain; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    all.into_iter()
        .find(|(name, _)| *name == path)
        .map(|(_, bytes)| (content_type, bytes))
}
