//! Cases of the router's rules for copies, scores and examples. The handle checks the indexes and
//! lengths of these results.

use kgents_engine::deciders::router::{
    CardCopy, Claim, Dispute, Hit, Intrusion, Line, NameRival, Nearness, Offer, Rival, SkillFit,
    Training, Vote,
};

use super::router::CLUSTER;
use super::{Case, Input, Verdict, advise, agent, call, case, fraction, require};

pub const CASES: &[Case] = &[
    case(
        "copies",
        "the order and the choice are of the copies",
        copies,
    ),
    case("weighing", "each hit gets a weight", weigh),
    case(
        "weighing",
        "names, new cards and languages get a verdict",
        doubts,
    ),
    case(
        "teaching",
        "tally-votes returns texts that have a vote",
        votes,
    ),
    case(
        "teaching",
        "the bounds are cosines, and each line gets a ruling",
        intrusions,
    ),
    case(
        "teaching",
        "is-on-topic refuses another agent's question",
        on_topic,
    ),
    case(
        "teaching",
        "each example gets a limit and a verdict",
        examples,
    ),
    case("teaching", "a rival is one of the claims", rival),
    case("teaching", "weigh-lines keeps to its limit", lines),
];

fn copies(input: &Input<'_>) -> Verdict {
    let copy = |number: u32| CardCopy {
        agent: agent(number),
        cluster: if number % 2 == 1 { "abroad" } else { CLUSTER }.to_owned(),
        is_remote: number % 2 == 1,
        is_in_region: number % 4 != 1,
        is_healthy: number > 0,
        is_deprecated: number % 5 == 2,
        is_holder: number == 1,
        revision: u64::from(number),
    };
    let router = &input.deciders.router;
    call(|| router.order_copies(&input.list(copy)))?;
    let copies: Vec<CardCopy> = (0..input.size.max(2)).map(copy).collect();
    call(|| router.choose_copy(&copies)).map(drop)
}

fn weigh(input: &Input<'_>) -> Verdict {
    let hits = input.list(|number| Hit {
        is_scored: number != 2,
        coverage: if number == 2 { 0.0 } else { 0.9 },
        vector: (number > 0).then_some(0.6),
        is_builtin: number % 5 == 4,
        is_foreign: number % 7 == 6,
        name_words: vec![format!("train{}", number % 10)],
        training: (number % 2 == 1).then_some(Training {
            card_examples: number % 4,
            taught_examples: number,
            skill_cosine: Some(0.5),
        }),
    });
    let router = &input.deciders.router;
    for weight in call(|| router.weigh(&hits))? {
        fraction("coverage", weight.coverage)?;
    }
    for fit in [SkillFit::InScope(0.9), SkillFit::Coverage(0.0)] {
        call(|| router.accepts_skill(fit))?;
    }
    Ok(())
}

fn doubts(input: &Input<'_>) -> Verdict {
    let rival = NameRival {
        confidence: 0.9,
        is_taught: true,
        is_builtin: false,
        is_named: input.size == 0,
    };
    let router = &input.deciders.router;
    call(|| router.overrules_name(rival, 0.8))?;
    call(|| router.new_card_threshold())?;
    call(|| router.is_misread(true, input.size > 0)).map(drop)
}

fn votes(input: &Input<'_>) -> Verdict {
    let votes = input.list(|number| Vote {
        caller: number % 7,
        text_id: number / 2,
        is_wrong: number % 5 != 2,
        is_on_card: number < 2,
    });
    call(|| input.deciders.router.tally_votes(&votes, 4)).map(drop)
}

fn intrusions(input: &Input<'_>) -> Verdict {
    let lines = input.list(|number| Intrusion {
        cosine: if number % 2 == 0 { 0.9 } else { 0.5 },
        margin: 0.3,
        is_copy: number == 1,
    });
    let router = &input.deciders.router;
    call(|| router.topic_bounds())?;
    call(|| router.cap_intrusions(&lines, 2)).map(drop)
}

fn on_topic(input: &Input<'_>) -> Verdict {
    let foreign = Nearness {
        own: 0.0,
        other: 1.0,
    };
    let parts = input.list(|_| foreign);
    let router = &input.deciders.router;
    call(|| router.is_on_topic(input.size, None, &[]))?;
    let is_on_topic = call(|| router.is_on_topic(input.size, Some(foreign), &parts))?;
    advise(
        !is_on_topic,
        "another agent's question could merge as an example without an approval",
    )
}

fn examples(input: &Input<'_>) -> Verdict {
    let offers = input.list(|number| Offer {
        caller: (number > 0).then(|| format!("user-{}", number % 7)),
        skill: (number % 2 == 1).then(|| "trains".to_owned()),
        is_tool: number % 4 == 1,
        text_id: number / 2,
        words: number % 40,
    });
    let disputes = input.list(|number| Dispute {
        caller: format!("user-{}", number % 7),
        skill: "trains".to_owned(),
        rival: Rival {
            agent: agent(number % 3),
            is_clear: number % 2 == 1,
        },
    });
    let router = &input.deciders.router;
    call(|| router.limit_examples(&offers))?;
    call(|| router.settle_disputes(&disputes)).map(drop)
}

fn rival(input: &Input<'_>) -> Verdict {
    let claims = input.list(|number| Claim {
        agent: agent(number),
        is_own: number == 0,
        is_server: number == 2,
        coverage: if number == 0 { 0.1 } else { 0.9 },
        vector: None,
    });
    let rival = call(|| input.deciders.router.find_rival(false, &claims))?;
    let is_listed = |rival: Rival| claims.iter().any(|claim| claim.agent == rival.agent);
    require(
        rival.is_none_or(is_listed),
        "it named an agent without a claim",
    )
}

fn lines(input: &Input<'_>) -> Verdict {
    let lines = input.list(|number| Line {
        author: 0,
        is_of_caller: true,
        rival: (number % 2 == 1).then_some(1),
    });
    let mut kept = call(|| input.deciders.router.weigh_lines(&lines, 100))?;
    kept.retain(Option::is_some);
    require(
        kept.len() <= 100,
        "it kept over `lines-max` lines of one author",
    )
}
