//! Chooses among equivalent agents, by their failures and by pheromones.

/// Smaller differences of intensity move no traffic, so an agent returns as its pheromones fade.
const INTENSITY_STEP: f32 = 0.1;
/// Agents that do different work share one probability, so only equivalent ones can all exceed this.
const EQUIVALENT_ABOVE: f32 = 0.5;

/// Whether the health decider has ejected an agent for this caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ejection {
    /// Its calls work.
    None,
    /// Its calls fail.
    Ejected,
    /// Its calls failed, and it may get one to find out whether they still do.
    TrialDue,
}

/// An agent that the caller may use, with what is known against it.
#[derive(Debug, Clone, PartialEq)]
pub struct Contender {
    /// Its name.
    pub agent: String,
    /// Calibrated probability that it can do the job, 0.0 to 1.0.
    pub confidence: f32,
    /// The health decider's result.
    pub ejection: Ejection,
    /// Whether a call of this caller failed there in the last second.
    pub has_just_failed: bool,
    /// The summed intensities of the WARNING pheromones that apply to this caller.
    pub warning: f32,
    /// The same for SCARCITY.
    pub scarcity: f32,
}

/// The agent to call.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Steered {
    /// Its index among the contenders.
    pub index: u32,
    /// A human-readable explanation.
    pub why: String,
}

/// Chooses the agent to call. The first contender is the router's choice, and stays unless an
/// equivalent one is better.
#[must_use]
pub fn steer(contenders: &[Contender], accept: f32) -> Steered {
    let Some(first) = contenders.first() else {
        return Steered::default();
    };
    let is_equivalent =
        |one: &Contender| one.confidence >= accept && one.confidence > EQUIVALENT_ABOVE;
    let mut best = (0, first);
    for (index, other) in (0..).zip(contenders) {
        if is_equivalent(other) && other.is_better_than(best.1) {
            best = (index, other);
        }
    }
    let (index, chosen) = best;
    let name = &first.agent;
    let trouble = first.trouble();
    let why = match index {
        0 if first.ejection == Ejection::TrialDue => {
            format!("`{name}` gets a trial call after its failures")
        }
        0 => format!("`{name}` {trouble}, but no equivalent agent is better"),
        _ => format!("`{name}` {trouble}, so `{}` takes over", chosen.agent),
    };
    Steered { index, why }
}

impl Contender {
    fn is_better_than(&self, other: &Self) -> bool {
        let failures = |one: &Self| (one.ejection == Ejection::Ejected, one.has_just_failed);
        match failures(self).cmp(&failures(other)) {
            std::cmp::Ordering::Equal => self.intensity() + INTENSITY_STEP <= other.intensity(),
            order => order.is_lt(),
        }
    }

    /// The warnings about an ejected agent must not prevent the call that could bring it back.
    fn intensity(&self) -> f32 {
        match self.ejection {
            Ejection::TrialDue => 0.0,
            Ejection::None | Ejection::Ejected => self.warning + self.scarcity,
        }
    }

    fn trouble(&self) -> String {
        let pheromones = [("WARNING", self.warning), ("SCARCITY", self.scarcity)];
        let pheromones = pheromones
            .into_iter()
            .filter(|(_, intensity)| *intensity > 0.0);
        let pheromones: Vec<String> = pheromones
            .map(|(kind, intensity)| {
                let hundredths = (intensity * 100.0 + 0.5) as u32;
                format!("{kind} {}.{:02}", hundredths / 100, hundredths % 100)
            })
            .collect();
        match self.ejection {
            Ejection::Ejected => "is ejected because its calls fail".to_owned(),
            _ if pheromones.is_empty() => "has just failed a call".to_owned(),
            _ => format!("has {}", pheromones.join(" and ")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fine(agent: &str) -> Contender {
        Contender {
            agent: agent.to_owned(),
            confidence: 0.9,
            ejection: Ejection::None,
            has_just_failed: false,
            warning: 0.0,
            scarcity: 0.0,
        }
    }

    fn with(agent: &str, ejection: Ejection, warning: f32, scarcity: f32) -> Contender {
        Contender {
            ejection,
            warning,
            scarcity,
            ..fine(agent)
        }
    }

    #[track_caller]
    fn check(contenders: &[Contender], index: u32, why: &str) {
        let why = why.to_owned();
        assert_eq!(steer(contenders, 0.8), Steered { index, why });
    }

    #[test]
    fn an_ejected_agent_gives_way_even_to_one_with_warnings() {
        let all = [
            with("a", Ejection::Ejected, 0.0, 0.0),
            with("b", Ejection::None, 3.0, 1.0),
        ];
        check(
            &all,
            1,
            "`a` is ejected because its calls fail, so `b` takes over",
        );
        let failed = Contender {
            has_just_failed: true,
            ..fine("a")
        };
        check(
            &[failed, fine("b"), fine("c")],
            1,
            "`a` has just failed a call, so `b` takes over",
        );
    }

    #[test]
    fn the_last_agent_that_can_do_the_job_stays() {
        let ejected = |agent| with(agent, Ejection::Ejected, 0.0, 0.0);
        let why = "`a` is ejected because its calls fail, but no equivalent agent is better";
        check(&[ejected("a")], 0, why);
        check(&[ejected("a"), ejected("b")], 0, why);
        let rival = Contender {
            confidence: 0.45,
            ..fine("b")
        };
        assert_eq!(steer(&[ejected("a"), rival], 0.3).index, 0);
    }

    #[test]
    fn the_agent_with_less_warning_and_scarcity_wins() {
        let all = [
            with("a", Ejection::None, 0.5, 0.8),
            with("b", Ejection::None, 0.9, 0.0),
            with("c", Ejection::None, 0.0, 0.3),
        ];
        check(
            &all,
            2,
            "`a` has WARNING 0.50 and SCARCITY 0.80, so `c` takes over",
        );
        let faded = [with("a", Ejection::None, 0.05, 0.0), fine("b")];
        check(
            &faded,
            0,
            "`a` has WARNING 0.05, but no equivalent agent is better",
        );
    }

    #[test]
    fn warnings_do_not_prevent_a_trial_call() {
        let all = [with("a", Ejection::TrialDue, 1.0, 0.0), fine("b")];
        check(&all, 0, "`a` gets a trial call after its failures");
    }
}
