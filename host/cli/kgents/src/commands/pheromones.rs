//! `kgents pheromones`: emits, lists and withdraws pheromones (decaying signals).

use kgents_admin::api;
use kgents_types::caller::display_path;
use serde::Serialize;
use serde_json::Value;

use super::Context;
use crate::cli::{EmitArgs, PheromoneListArgs, PheromonesCommand};
use crate::clock;
use crate::exit::{Exit, Failure};
use crate::output::{Style, ago, parse_rfc3339, percent, safe, table};

pub async fn run(command: PheromonesCommand, context: &Context) -> Result<Exit, Failure> {
    match command {
        PheromonesCommand::List(args) => list(&args, context).await,
        PheromonesCommand::Emit(args) => emit(&args, context).await,
        PheromonesCommand::Withdraw { id } => withdraw(&id, context).await,
    }
}

async fn list(args: &PheromoneListArgs, context: &Context) -> Result<Exit, Failure> {
    let listing: Value = context.mesh()?.get(&path(args)).await?;
    let now_ms = clock::now_ms();
    context.output.show(&listing, |style| {
        list_text(&listing, now_ms, context.output.columns, style)
    });
    Ok(Exit::Done)
}

fn path(args: &PheromoneListArgs) -> String {
    let mut path = format!("/v1/pheromones?limit={}", args.limit);
    for (name, value) in [("type", &args.kind), ("target", &args.target)] {
        if let Some(value) = value {
            path.push_str(&format!("&{name}="));
            kgents_codecs::query::encode_into(&mut path, value);
        }
    }
    if let Some(min) = args.min_intensity {
        path.push_str(&format!("&min_intensity={min}"));
    }
    path
}

fn list_text(listing: &Value, now_ms: u64, columns: Option<usize>, style: &Style) -> String {
    let empty = Vec::new();
    let all = listing
        .get("pheromones")
        .and_then(Value::as_array)
        .unwrap_or(&empty);
    if all.is_empty() {
        return "no active pheromones".to_owned();
    }
    let text =
        |pheromone: &Value, name: &str| pheromone.get(name).and_then(Value::as_str).map(safe);
    let rows: Vec<Vec<String>> = all
        .iter()
        .map(|pheromone| {
            let strength = pheromone.get("intensity").and_then(Value::as_f64);
            let emitted = pheromone
                .get("emittedAt")
                .and_then(|at| at.as_u64().or_else(|| at.as_str().and_then(parse_rfc3339)));
            let payload = pheromone
                .get("payload")
                .filter(|payload| !payload.is_null());
            let source = text(pheromone, "source").unwrap_or_default();
            vec![
                text(pheromone, "id").unwrap_or_default(),
                text(pheromone, "type").unwrap_or_default(),
                strength.map(percent).unwrap_or_default(),
                display_path(&source).into_owned(),
                text(pheromone, "target").unwrap_or_else(|| "all".to_owned()),
                emitted.map(|at| ago(at, now_ms)).unwrap_or_default(),
                payload.map(ToString::to_string).unwrap_or_default(),
            ]
        })
        .collect();
    let head = [
        "ID", "TYPE", "STRENGTH", "FROM", "FOR", "EMITTED", "PAYLOAD",
    ];
    table(
        style,
        columns,
        &head,
        &rows,
        |_, column, cell| match column {
            1 => style.bold(cell),
            _ => cell.to_owned(),
        },
    )
}

async fn emit(args: &EmitArgs, context: &Context) -> Result<Exit, Failure> {
    let emitted: Value = context.mesh()?.post("/v1/pheromones", draft(args)?).await?;
    context.output.show(&emitted, |style| {
        format!(
            "{} {}",
            style.green("emitted"),
            style.bold(&safe(&args.kind))
        )
    });
    Ok(Exit::Done)
}

async fn withdraw(id: &str, context: &Context) -> Result<Exit, Failure> {
    let mesh = context.mesh()?;
    let withdrawn = mesh.call::<api::WithdrawPheromone>(id, &()).await?;
    context.output.show(&withdrawn, |style| {
        let target = withdrawn.target.as_deref().unwrap_or("all");
        format!(
            "{} {} for {}",
            style.green("withdrew"),
            style.bold(&safe(&withdrawn.kind)),
            safe(target)
        )
    });
    Ok(Exit::Done)
}

fn draft(args: &EmitArgs) -> Result<Vec<u8>, Failure> {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Draft<'a> {
        #[serde(rename = "type")]
        kind: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        intensity: Option<f64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        half_life_minutes: Option<f64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        target: Option<&'a str>,
        #[serde(skip_serializing_if = "Option::is_none")]
        ttl_seconds: Option<f64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        payload: Option<&'a serde_json::value::RawValue>,
    }
    let draft = Draft {
        kind: &args.kind,
        intensity: args.intensity,
        half_life_minutes: args.half_life_minutes,
        target: args.target.as_deref(),
        ttl_seconds: args.ttl_seconds,
        payload: args.payload.as_deref(),
    };
    serde_json::to_vec(&draft)
        .map_err(|error| Failure::new(Exit::Usage, "PHEROMONE", error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_filter_becomes_a_query() {
        let args = PheromoneListArgs {
            kind: Some("MY OWN&TYPE".into()),
            target: Some("planner".into()),
            min_intensity: Some(0.5),
            limit: 7,
        };
        assert_eq!(
            path(&args),
            "/v1/pheromones?limit=7&type=MY%20OWN%26TYPE&target=planner&min_intensity=0.5"
        );
    }

    #[test]
    fn signals_are_listed_with_their_strength_and_age() {
        let listing = json!({"pheromones": [
            {"id": "3", "type": "WARNING", "intensity": 0.49, "source": "ada", "target": null,
             "emittedAt": "1970-01-01T00:00:10.000Z", "payload": {"about": "rail"}},
            {"id": "12", "type": "STATE", "intensity": 0.1, "source": "b", "target": "planner", "emittedAt": 70_000},
        ]});
        assert_eq!(
            list_text(&listing, 70_000, None, &Style::plain()),
            "ID  TYPE     STRENGTH  FROM  FOR      EMITTED    PAYLOAD\n\
             3   WARNING  49 %      ada   all      1 min ago  {\"about\":\"rail\"}\n\
             12  STATE    10 %      b     planner  just now"
        );
        assert_eq!(
            list_text(&json!({}), 0, None, &Style::plain()),
            "no active pheromones"
        );
    }

    #[test]
    fn a_draft_omits_unset_options() {
        let args = EmitArgs {
            kind: "DREAM".into(),
            intensity: None,
            half_life_minutes: Some(5.0),
            target: None,
            ttl_seconds: None,
            payload: Some(serde_json::value::to_raw_value(&json!({"a": 1})).unwrap()),
        };
        assert_eq!(
            String::from_utf8(draft(&args).unwrap()).unwrap(),
            r#"{"type":"DREAM","halfLifeMinutes":5.0,"payload":{"a":1}}"#
        );
    }
}
