//! `kgents audit repair`.

use kgents_backup::transfer::{Repair, repair_log};
use serde_json::json;

use crate::commands::Context;
use crate::commands::state::failure;
use crate::exit::{Exit, Failure};
use crate::output::one_line;

pub fn run(context: &Context, is_confirmed: bool) -> Result<Exit, Failure> {
    let (repaired, aside) = match repair_log(&context.data_dir, is_confirmed).map_err(failure)? {
        Repair::Done(repaired, aside) => (repaired, aside),
        Repair::Unconfirmed(expected) => {
            let message = format!(
                "`{}` is damaged: {}; a repair keeps {} records and sets the rest aside",
                one_line(&expected.damage.file),
                one_line(&expected.damage.why),
                expected.records
            );
            let hint = "put an intact copy of the file back, or repeat the command with --yes";
            return Err(Failure::new(Exit::Usage, "NOT_CONFIRMED", message).hint(hint));
        }
        Repair::Unneeded => {
            context.output.show(&json!({ "repaired": false }), |_| {
                "The trail has no damaged file, so nothing was changed. If it has lost records, the \
                 next start records a GAP."
                    .to_owned()
            });
            return Ok(Exit::Done);
        }
    };
    let damage = &repaired.damage;
    let aside = aside.display().to_string();
    let shown = json!({
        "repaired": true, "first_bad": damage, "records": repaired.records,
        "gap": repaired.has_gap, "set_aside": aside,
    });
    let effect = if repaired.has_gap {
        "and the next start records a GAP for the rest"
    } else {
        "and has lost none"
    };
    context.output.show(&shown, |_| {
        format!(
            "`{}` was damaged: {}\nThe trail keeps {} records, {effect}.\nThe original files are in \
             `{}`. No retention applies there, so delete them when you no longer need the evidence.",
            one_line(&damage.file),
            one_line(&damage.why),
            repaired.records,
            one_line(&aside)
        )
    });
    Ok(Exit::Done)
}
