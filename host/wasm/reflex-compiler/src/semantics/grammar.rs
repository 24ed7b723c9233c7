//! The grammar of random rules. `<name>` stands for one alternative of that name.

/// The keys under `trigger`.
pub const TRIGGERS: &[&str] = &[
    "sense: { type: WARNING }",
    "sense: { type: STATE, every: 1s, group_by: target }",
    "sense: { type: STATE, group_by: source }",
    "schedule: { every: 1m }",
    "schedule: { cron: '0 3 * * *' }",
    "health: {}",
    "health: { agent: a }",
    "request: {}",
    "request: { to: a, from: b }",
    "request: { calls: [messages, tools, models] }",
    "request: { calls: [messages], to: a }",
    "request: { calls: [tools], group_by: caller }",
    "request: { calls: [models], group_by: target }",
    "request: { calls: [models], from: b }",
    "request: { calls: [tools, models], turn: newest }",
    "response: { calls: [messages, tools, models], skip_tool_calls: true }",
    "response: { calls: [tools], to: a, group_by: caller }",
    "response: { calls: [tools], group_by: target, skip_caller_errors: true }",
];

/// One cell of each type. Some are named like Rust's keywords.
pub const MEMORY: &str = "{ if_: { type: bool }, fn: { type: int }, u: { type: uint }, \
    type: { type: double }, ctx: { type: string }, t: { type: timestamp }, d: { type: duration } }";

#[rustfmt::skip]
pub const ACTIONS: &[&str] = &[
    r#"emit: { type: STATE }"#,
    r#"emit: { type: "${<string>}", target: <name>, intensity: <share>, half_life: <span>, ttl: <span>, payload: { a: <scalar>, "b c": <scalar> } }"#,
    r#"call: { agent: <name>, text: <text> }"#,
    r#"route: { agent: <name> }"#,
    r#"route: { agent: <name>, share: <share> }"#,
    r#"route: { model: <name> }"#,
    r#"allow: {}"#,
    r#"deny: { reason: <text> }"#,
    r#"redact: { detect: [secret, email] }"#,
    r#"redact: { pattern: "a[0-9]+", roles: [user, tool], with: "*" }"#,
    r#"redact: { detect: [card, iban, phone], pattern: "b+", except: ["^4", "c$"], allow_in: [a] }"#,
    r#"redact: { detect: [secret, email], restore: true, restore_in: ["a*"], except: [b] }"#,
    r#"truncate: { max_chars: 100 }"#,
    r#"set: { argument: <name>, value: <scalar> }"#,
    r#"set: { argument: <name>, default: <scalar> }"#,
    r#"set: { argument: a, value: { b: [1, null] } }"#,
    r#"set: { max_output_tokens: <whole> }"#,
    r#"set: { default_output_tokens: <whole> }"#,
    r#"limit: { agent: <name>, caller: <name>, factor: <share>, for: <span> }"#,
    r#"limit: { tool: <name>, rate: 5/s, for: <span> }"#,
    r#"limit: { agent: <name>, tool: <name>, rate: { requests: <whole>, per: <span> }, for: 1m }"#,
    r#"limit: { model: <name>, rate: { requests: <whole>, per: <span>, burst: <whole> }, for: 1m }"#,
    r#"mark: { agent: <name>, status: <status>, for: <span>, reason: <text> }"#,
    r#"remember: {}"#,
    r#"remember: { if_: "${<bool>}", fn: "${<int>}", u: <whole>, type: <share> }"#,
    r#"remember: { ctx: <name>, t: "${<time>}", d: <span> }"#,
    r#"log: { text: <text>, level: warn }"#,
    r#"count: { name: match }"#,
    r#"count: { name: b, by: <whole> }"#,
    r#"event: { agent: <name>, reason: <text>, text: <text>, warning: true }"#,
    r#"annotate: { agent: <name>, key: <text>, value: <text> }"#,
    r#"scale: { agent: <name>, replicas: <whole> }"#,
    r#"propose: { target: <text>, content: <text>, reason: <text> }"#,
];

/// The values of fields, in YAML.
#[rustfmt::skip]
pub const VALUES: &[(&str, &[&str])] = &[
    ("when", &[r#""<bool>""#, r#""<bool>""#, r#""<bool>""#, "true", "false"]),
    ("name", &["b", r#""${<string>}""#, r#""b${<int>}""#]),
    ("text", &["a", r#""""#, r#""$${é} \"\\ {}""#, r#""${<any>}""#, r#""${<any>} ${<bytes>}${<any>}""#]),
    ("scalar", &["<text>", "1", "-1", "1.5", "true", r#""${<any>}""#]),
    ("share", &["0", "0.5", "1", r#""${<double>}""#]),
    ("whole", &["1", "4294967295", r#""${<uint>}""#]),
    ("span", &["1m", "1500ms", r#""${<duration>}""#, r#""${<int>}s""#]),
    ("status", &["failed", r#""${<string>}""#]),
    ("any", &["<bool>", "<int>", "<uint>", "<double>", "<string>", "<time>", "<duration>"]),
    ("number", &["<int>", "<uint>", "<double>"]),
    ("order", &["<", "<=", ">", ">="]),
    ("type", &["bool", "int", "uint", "double", "string", "time", "duration", "bytes", "strings", "ints", "map", "record"]),
];

/// Forms that give a value of any type `T`.
pub const GENERIC: &[&str] = &[
    "(<bool> ? <T> : <T>)",
    "[<T>, <T>][<int>]",
    "{<string>: <T>}[<string>]",
    "{1: <T>}[1]",
    "[<T>].map(self, self)[0]",
    "<ints>.map(x, <bool>, <T>)[0]",
];

/// The expressions of each type: first the leaves, then the forms with operands.
#[rustfmt::skip]
pub const EXPRESSIONS: &[(&str, &[&str], &[&str])] = &[
    ("bool", &[
        "true", "false", "memory.if_", "has(memory.t)", "has(request.target)", "has(request.skill)",
        "has(request.headers)", "has(request.arguments.a)", "has(request.groups)", "has(request.budget_left)",
        "has(request.text_by_role)", "has(response.latency)", "has(response.outcome)", "has(health.was)",
        "has(health.reason)", "sensed.exists(p, has(p.target) && p.emitted_at < now)", "request == request",
    ], &[
        "!<bool>", "(<bool> && <bool>)", "(<bool> || <bool> || <bool>)", "(<T> == <T>)", "(<T> != <T>)",
        "(<number> <order> <number>)", "(<string> <order> <string>)", "(<time> <order> <time>)",
        "(<duration> <order> <duration>)", "(<bytes> <order> <bytes>)", "(<bool> <order> <bool>)",
        "(<T> in [<T>, <T>])", "(<T> in [])", "(<string> in <strings>)", "(<string> in <map>)", "has(<map>.a)",
        "<string>.contains(<string>)", "<string>.startsWith(<string>)", "<string>.endsWith(<string>)",
        "<string>.matches('^a+b')", "<string>.matches('a.{20}b')", "detects(<string>, 'secret')",
        "<strings>.exists(s, detects(s, 'email'))", "bool(<string>)", "<strings>.all(s, s == <string>)",
        "<map>.exists(ctx, ctx == <string>)", "<ints>.exists_one(_, <bool>)", "[<T>].exists(x, x == <T>)",
    ]),
    ("int", &["0", "3", "(-1)", "9223372036854775807", "memory.fn", "sensed.size()"], &[
        "(<int> + <int>)", "(<int> - <int>)", "(<int> * <int>)", "(<int> / <int>)", "(<int> % <int>)", "(-<int>)",
        "int(<number>)", "int(<string>)", "int(<time>)", "hash(<string>)", "size(<string>)", "size(<bytes>)",
        "<strings>.size()", "size(<map>)", "<ints>.filter(x, x > <int>).size()", "<time>.getDayOfMonth()",
        "<time>.getHours('Europe/Berlin')", "<time>.getFullYear('+02:00')", "<duration>.getMinutes()",
    ]),
    ("uint", &["0u", "7u", "18446744073709551615u", "memory.u"], &[
        "(<uint> + <uint>)", "(<uint> - <uint>)", "(<uint> % <uint>)", "uint(<number>)", "uint(<string>)",
    ]),
    ("double", &["0.5", "(-2.0)", "1e300", "memory.type", "request.budget_left", "sensed[0].intensity"], &[
        "(<double> + <double>)", "(<double> - <double>)", "(<double> * <double>)", "(<double> / <double>)",
        "(-<double>)", "double(<number>)", "double(<string>)",
    ]),
    ("string", &[
        "'a'", "''", "'1'", "memory.ctx", "group", "request.caller", "request.method", "request.target",
        "request.skill", "request.text", "request.headers['x-a']", "request.kind", "request.tool", "request.model",
        "request.origin", "request.arguments.a", "request.text_by_role.user", "response.text", "response.outcome",
        "health.agent", "health.status", "sensed[0].target", "[request][0].caller",
    ], &[
        "(<string> + <string>)", "string(<any>)", "string(<bytes>)", "<string>.lowerAscii()", "<string>.upperAscii()",
        "<string>.trim()", "<string>.replace(<string>, <string>)", "<strings>.join()", "<strings>.join(<string>)",
        "<map>[<string>]", "<map>.a",
    ]),
    ("time", &["now", "memory.t", "timestamp('2026-01-01T00:00:00Z')"], &[
        "(<time> + <duration>)", "(<duration> + <time>)", "(<time> - <duration>)", "timestamp(<int>)", "timestamp(<string>)",
    ]),
    ("duration", &["duration('1m')", "duration('-1ns')", "memory.d", "response.latency"], &[
        "(<time> - <time>)", "(<duration> + <duration>)", "(<duration> - <duration>)", "duration(<string>)",
    ]),
    ("bytes", &["b'a'", "b''"], &["bytes(<string>)", "(<bytes> + <bytes>)"]),
    ("strings", &["['a', 'b']", "request.groups", "sensed.map(p, p.source)"], &[
        "[<string>]", "(<strings> + <strings>)", "(<strings> + [])", "<string>.split(<string>)",
        "<map>.filter(k, <bool>)", "<ints>.map(x, string(x))",
    ]),
    ("ints", &["[]", "[1, -2]"], &["[<int>, <int>]", "<strings>.map(s, size(s))", "<ints>.filter(x, <bool>)"]),
    ("map", &["{'a': 'b'}", "request.headers", "request.arguments", "request.text_by_role"], &[
        "{<string>: <string>, 'a': <string>}", "(<bool> ? <map> : {})",
    ]),
    ("record", &["request", "health", "sensed[0]", "[[1.5]]", "{true: [1u]}"], &["[<record>][0]"]),
];
