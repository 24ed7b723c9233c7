//! Cases of the pheromone decider.

use kgents_engine::deciders::pheromone::{Draft, Filter, Pheromone};

use super::{
    Case, Input, NOW_MS, Verdict, advise, agent, at_most, call, case, fraction, indexes, require,
};

pub const CASES: &[Case] = &[
    case("sensing", "accept returns a valid pheromone", accept),
    case("sensing", "accept takes a plain warning", accept_plain),
    case("sensing", "intensity is 0.0 to 1.0", intensity),
    case("sensing", "sense obeys its filter", sense),
];

fn draft(intensity: Option<f64>, half_life_minutes: Option<f64>) -> Draft {
    Draft {
        kind: "WARNING".to_owned(),
        source: agent(0),
        initial_intensity: intensity,
        half_life_minutes,
        target: Some(agent(1)),
        ttl_seconds: None,
    }
}

fn pheromone(number: u32) -> Pheromone {
    Pheromone {
        kind: if number % 4 == 1 { "STATE" } else { "WARNING" }.to_owned(),
        source: agent(number),
        emitted_at_ms: NOW_MS - u64::from(number) * 1_000,
        initial_intensity: 0.9,
        half_life_ms: 600_000,
        target: Some(number % 3).filter(|rest| *rest > 0).map(agent),
        ttl_ms: None,
    }
}

fn accept(input: &Input<'_>) -> Verdict {
    let kinds = input.list(|number| format!("KIND_{number}"));
    for draft in [
        draft(None, None),
        draft(Some(0.5), Some(1.0)),
        draft(Some(7.0), None),
        draft(Some(f64::NAN), None),
        draft(None, Some(0.0)),
    ] {
        match call(|| input.deciders.pheromone.accept(&draft, &kinds, NOW_MS))? {
            Ok(accepted) => {
                // The policies have judged the draft.
                require(
                    accepted.kind == draft.kind
                        && accepted.source == draft.source
                        && accepted.target == draft.target,
                    "it changed the draft's kind, source or target",
                )?;
                fraction("initial-intensity", accepted.initial_intensity)?;
                require(accepted.half_life_ms > 0, "`half-life-ms` is 0")?;
            }
            Err(problems) => require(!problems.is_empty(), "its refusal has no problem")?,
        }
    }
    Ok(())
}

fn accept_plain(input: &Input<'_>) -> Verdict {
    let draft = draft(None, None);
    let accepted = call(|| input.deciders.pheromone.accept(&draft, &[], NOW_MS))?;
    advise(accepted.is_ok(), "it refuses a WARNING with default values")
}

fn intensity(input: &Input<'_>) -> Verdict {
    let pheromone = pheromone(input.size);
    for now_ms in [NOW_MS / 2, NOW_MS, NOW_MS * 2] {
        let intensity = call(|| input.deciders.pheromone.intensity(&pheromone, now_ms))?;
        fraction("intensity", intensity)?;
    }
    Ok(())
}

fn sense(input: &Input<'_>) -> Verdict {
    let pheromones = input.list(pheromone);
    for limit in [0, 1] {
        let filter = Filter {
            kind: Some("WARNING".to_owned()),
            target: Some(agent(1)),
            min_intensity: 0.5,
            limit,
        };
        let sensed = call(|| input.deciders.pheromone.sense(&pheromones, &filter, NOW_MS))?;
        indexes(sensed.iter().map(|one| one.index), pheromones.len())?;
        if limit > 0 {
            at_most("sensed", &sensed, limit as usize)?;
        }
        for one in sensed {
            fraction("intensity", one.intensity)?;
            let found = pheromone(one.index);
            require(
                filter.kind == Some(found.kind)
                    && (found.target.is_none() || found.target == filter.target)
                    && one.intensity >= filter.min_intensity,
                format!("pheromone {} does not match the filter", one.index),
            )?;
        }
    }
    Ok(())
}
