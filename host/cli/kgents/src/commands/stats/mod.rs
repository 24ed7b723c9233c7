//! `kgents stats`: calls, failures, latency, tokens and cost over a range of time.

mod csv;
#[cfg(test)]
mod tests;
mod text;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use kgents_admin::api::{Empty, GetStats, RebuildStats};
use kgents_cli_args::StatsArgs;
use kgents_cli_base::Context;
use kgents_cli_base::exit::{Exit, Failure};
use kgents_cli_base::output::Format;
use kgents_stats::{Labels, Stats};
use kgents_types::FailureKind;
use kgents_types::admin::queries::StatsQuery;

/// Runs `kgents stats`.
pub async fn run(args: StatsArgs, context: &Context) -> Result<Exit, Failure> {
    let zone = TimeZone::get(&args.tz).map_err(|_| {
        let message = format!("unknown time zone `{}`", args.tz);
        Failure::new(Exit::Usage, "USAGE", message).hint("use an IANA name, such as Europe/Berlin")
    })?;
    let output = context.output;
    let client = context.mesh()?.with_long_timeout();
    if args.rebuild {
        let done = client.call::<RebuildStats>("", &Empty {}).await?;
        output.show(&done, |_| {
            "the mesh is counting its audit trail again".to_owned()
        });
        return Ok(Exit::Done);
    }
    let is_table = args.format.is_none() && output.format == Format::Text;
    if let Some(step) = args.step.as_ref().filter(|_| is_table) {
        let message = format!("a table cannot show steps of `{step}`");
        let hint = "add --format csv or --output json, or leave --step out";
        return Err(Failure::new(Exit::Usage, "USAGE", message).hint(hint));
    }
    let has_series = if is_table {
        output.columns.is_some()
    } else {
        args.step.is_some()
    };
    let query = StatsQuery {
        by: Some(args.by.join(",")),
        since: Some(args.since),
        until: args.until,
        tz: Some(args.tz),
        caller: args.caller.map(|name| name.to_string()),
        user: args.user.map(|name| name.to_string()),
        group: args.group,
        agent: args.agent,
        tool: args.tool,
        model: args.model,
        cluster: args.cluster,
        sort: args.sort,
        limit: args.limit,
        step: args.step,
        series: Some(has_series),
    };
    let stats = client.call::<GetStats>("", &query).await;
    let stats = &stats.map_err(|error| as_usage(error.into()))?;
    let view = View {
        stats,
        by: &args.by,
        zone,
    };
    if args.format.is_some() {
        output.write_part(&csv::render(&view));
        view.notes().iter().for_each(|note| output.note(note));
    } else {
        output.show(stats, |style| text::render(&view, style, output.columns));
    }
    Ok(Exit::Done)
}

/// The mesh checks the arguments, so a parameter that it refuses is a usage error.
fn as_usage(failure: Failure) -> Failure {
    if failure.code == FailureKind::InvalidParams.code() {
        Failure::new(Exit::Usage, "USAGE", failure.message)
    } else {
        failure
    }
}

/// A label's name, and its value in a row.
type Column = (&'static str, fn(&Labels) -> &Option<String>);

const COLUMNS: [Column; 8] = [
    ("group", |labels| &labels.group),
    ("user", |labels| &labels.user),
    ("user_id", |labels| &labels.user_id),
    ("caller", |labels| &labels.caller),
    ("caller_id", |labels| &labels.caller_id),
    ("agent", |labels| &labels.agent),
    ("tool", |labels| &labels.tool),
    ("model", |labels| &labels.model),
];

/// A response, and how to show it.
struct View<'a> {
    stats: &'a Stats,
    by: &'a [String],
    zone: TimeZone,
}

impl View<'_> {
    fn is_by(&self, label: &str) -> bool {
        self.by.iter().any(|by| by == label)
    }

    /// The labels that were asked for with their ids, and any other that a row has.
    fn columns(&self) -> impl Iterator<Item = Column> {
        COLUMNS.into_iter().filter(|(name, value)| {
            self.is_by(name.trim_end_matches("_id"))
                || self
                    .stats
                    .rows
                    .iter()
                    .any(|row| value(&row.labels).is_some())
        })
    }

    fn time(&self, at_ms: u64, format: &str) -> String {
        let at = Timestamp::from_millisecond(at_ms.cast_signed()).unwrap_or_default();
        at.to_zoned_datetime(self.zone.clone())
            .strftime(format)
            .to_string()
    }

    /// The caveats that apply to the figures.
    fn notes(&self) -> Vec<String> {
        let stats = self.stats;
        let generated = stats.generated_calls;
        let unlisted = stats.unlisted_rows;
        let listed_calls: u64 = stats.rows.iter().map(|row| row.figures.calls).sum();
        let may_overlap = self.is_by("group") && (listed_calls > stats.total.calls || unlisted > 0);
        [
            (
                !stats.complete,
                "incomplete: the mesh is still counting its audit trail".to_owned(),
            ),
            (
                stats.own_only,
                "only your own requests; all others need the action `audit`".to_owned(),
            ),
            (
                generated > 0,
                format!("{generated} of these calls are history that the demo generated"),
            ),
            (
                unlisted > 0,
                format!("rows not shown: {unlisted}; raise --limit to see them"),
            ),
            (
                may_overlap,
                "a call counts in each of its user's groups, and once in the total".to_owned(),
            ),
        ]
        .into_iter()
        .filter_map(|(applies, note)| applies.then_some(note))
        .collect()
    }
}
