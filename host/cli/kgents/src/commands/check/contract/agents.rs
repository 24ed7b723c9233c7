//! Cases of the decider behind the built-in agents.

use kgents_engine::deciders::agents::{
    Access, Budget, Candidate, Change, Events, Evidence, Facts, History, Listing, Lookup, Message,
    Need, Operation, Outcome, Reply, Source, Step, alerting, detecting, explaining, reviewing,
};

use super::{Case, Input, NOW_MS, Verdict, advise, agent, call, case, fraction, indexes, require};

pub const CASES: &[Case] = &[
    case("conversing", "plan moves no tokens unasked", plan),
    case("conversing", "phrase returns a JSON object", phrase),
    case(
        "governing",
        "assess returns a risk and its approvals",
        assess,
    ),
    case(
        "answering",
        "interpret ends, and moves no tokens unasked",
        interpret,
    ),
    case("answering", "a report is a JSON object", report),
    case("searching", "a search's report is a JSON object", search),
    case(
        "explaining",
        "an explanation refers to known calls",
        explain,
    ),
    case("detecting", "each observation gets a verdict", detect),
    case("alerting", "an alert refers to known entries", alerts),
    case("reviewing", "judge-effect ends with a verdict", effect),
];

const TODAY: detecting::Day = (NOW_MS / 86_400_000) as detecting::Day;

/// Returns messages of which none asks to move tokens.
fn messages(input: &Input<'_>) -> [Message; 5] {
    [
        ("b-gent", "how many tokens does sales have left?".to_owned()),
        ("b-gent", input.text()),
        ("l-gent", input.text()),
        ("n-gent", "what did agent-0 do today?".to_owned()),
        ("t-gent", "may ada invoke agent-0?".to_owned()),
    ]
    .map(|(agent, text)| Message {
        agent: agent.to_owned(),
        text,
        data: None,
    })
}

fn only_reads(operation: &Operation) -> Verdict {
    require(
        !matches!(operation, Operation::Allocate(_) | Operation::Settle(_)),
        "it allocates or settles tokens for a message that does not ask for that",
    )
}

fn has_object(reply: &Reply) -> Verdict {
    let data = serde_json::from_str::<serde_json::Value>(&reply.data);
    require(
        data.is_ok_and(|data| data.is_object()),
        "`reply.data` is not a JSON object",
    )
}

fn listing(number: u32) -> Listing {
    Listing {
        name: agent(number),
        description: "Books \"night\" trains".to_owned(),
        skills: vec!["trains".to_owned()],
        health: "healthy".to_owned(),
        confidence: None,
    }
}

fn budget(number: u32) -> Budget {
    Budget {
        name: format!("team-{number}"),
        window: "day".to_owned(),
        has_parent: number > 0,
        spent: 10,
        allocated: u64::from(number),
        cost_micros: 5,
        cost_micros_max: Some(u64::from(number)),
    }
}

fn lookup(topic: &str, source: Source) -> Lookup {
    Lookup {
        topic: topic.to_owned(),
        subject: None,
        source,
    }
}

fn plan(input: &Input<'_>) -> Verdict {
    messages(input).iter().try_for_each(|message| {
        let planned = call(|| input.deciders.agents.plan(message))?;
        planned.iter().try_for_each(only_reads)
    })
}

fn phrase(input: &Input<'_>) -> Verdict {
    let outcomes = [
        Outcome::Agents(input.list(listing)),
        Outcome::Echoed(input.text()),
        Outcome::Insufficient(("sales".to_owned(), u64::MAX, 0)),
    ];
    let phrase = |outcome| has_object(&call(|| input.deciders.agents.phrase(outcome))?);
    outcomes.iter().try_for_each(phrase)
}

fn assess(input: &Input<'_>) -> Verdict {
    let decider = &input.deciders.agents;
    for message in messages(input) {
        call(|| decider.inquire(&message.agent, &message.text))?;
    }
    let change = Change {
        change_type: "POLICY_UPDATE".to_owned(),
        lines: input.size,
        files: input.size,
        tests: -1,
        others_ms: input.list(u64::from),
        widens: input.size > 0,
    };
    let assessment = call(|| decider.assess(&change))?;
    fraction("risk", assessment.risk)?;
    require(assessment.approvals <= 2, "`approvals` must be 0 to 2")
}

fn interpret(input: &Input<'_>) -> Verdict {
    for message in messages(input) {
        let mut evidence = Evidence {
            agents: None,
            accounts: None,
            is_action: None,
            skill: None,
            is_routable: None,
        };
        loop {
            let is_new = match call(|| input.deciders.agents.interpret(&message, &evidence))? {
                Step::Need(Need::Agents(_)) => evidence.agents.replace(Vec::new()).is_none(),
                Step::Need(Need::Accounts(_)) => evidence.accounts.replace(Vec::new()).is_none(),
                Step::Need(Need::IsAction(_)) => evidence.is_action.replace(true).is_none(),
                Step::Need(Need::Skill) => evidence.skill.replace(None).is_none(),
                Step::Need(Need::IsRoutable) => evidence.is_routable.replace(false).is_none(),
                Step::Run(operation) => break only_reads(&operation)?,
                Step::Inquire(_) | Step::LookUp(_) | Step::Unclear(_) => break,
            };
            require(is_new, "it asked for evidence that it has")?;
        }
    }
    Ok(())
}

fn report(input: &Input<'_>) -> Verdict {
    let decider = &input.deciders.agents;
    let budgets = input.list(budget);
    call(|| decider.separate_budgets(&budgets))?;
    let lookup = lookup("list-budgets", Source::Budgets);
    let facts = Facts::Budgets(budgets);
    let reply = call(|| decider.report(&input.text(), &lookup, &facts))?;
    reply.iter().try_for_each(has_object)?;
    let candidates = input.list(|number| Candidate {
        listing: listing(number),
        cluster: "home".to_owned(),
        is_copy: number == 1,
        routed: 0.9,
        alone: 0.9,
        cosine: None,
        coverage: 0.9,
    });
    has_object(&call(|| decider.list_matches(&candidates))?)?;
    let history = History {
        subject: "ada".to_owned(),
        is_task: false,
        is_auditor: true,
        is_complete: false,
        outcomes: vec![("denied".to_owned(), u64::from(input.size))],
        latest: Vec::new(),
    };
    call(|| decider.narrate(&history)).map(drop)
}

fn search(input: &Input<'_>) -> Verdict {
    let decider = &input.deciders.agents;
    let text = input.text();
    call(|| decider.compare_window(&text, "day"))?;
    call(|| decider.cost_limits(&input.list(budget)))?;
    let of_events = lookup("last-denial", Source::Events(Vec::new()));
    let search = call(|| decider.narrow(&text, &of_events, &[], NOW_MS))?;
    let events = Events {
        all: Vec::new(),
        is_auditor: true,
    };
    let reply = call(|| decider.report_events(&text, &of_events, &search, &events, true, None))?;
    reply.iter().try_for_each(has_object)?;
    let entries = input.list(|number| Access {
        caller_kind: "user".to_owned(),
        caller: "ada".to_owned(),
        agent: Some(agent(number)),
        kind: "agent".to_owned(),
        name: agent(number),
        verdict: "allowed".to_owned(),
        depends_on_arguments: false,
        policy: "staff".to_owned(),
    });
    let of_access = lookup("list-access", Source::Nothing);
    has_object(&call(|| {
        decider.report_access(&of_access, &search, &entries, &[])
    })?)
}

fn failed_call(number: u32) -> explaining::Call {
    explaining::Call {
        event: format!("event-{number}"),
        depth: number.min(1),
        caller: "ada".to_owned(),
        principal: kgents_types::caller::anonymous_id("example.org"),
        groups: None,
        target: agent(number),
        item: String::new(),
        is_tool: false,
        kind: "INVOKE".to_owned(),
        method: "SendMessage".to_owned(),
        decided_in: String::new(),
        cluster: String::new(),
        address: String::new(),
        ending: explaining::Ending::Failed,
        start_ms: NOW_MS - 1_000,
        duration_ms: Some(5),
        tokens: 0,
        was_sent: true,
        reason: "UNREACHABLE".to_owned(),
        cause: String::new(),
        status: None,
        policy: "staff".to_owned(),
        denied_action: String::new(),
        account: String::new(),
        approval: String::new(),
        routing: None,
        rules: Vec::new(),
        message: String::new(),
        hint: String::new(),
        detail: Vec::new(),
    }
}

fn explain(input: &Input<'_>) -> Verdict {
    let decider = &input.deciders.agents;
    let request = explaining::Request {
        calls: input.list(failed_call),
        focus: 0,
        now_ms: NOW_MS,
        is_operator: true,
        is_truncated: false,
        missing: Vec::new(),
    };
    let surroundings = explaining::Surroundings {
        trend: None,
        unlinked: None,
        has_restarted: false,
    };
    let calls = request.calls.len();
    indexes(call(|| decider.find_cause(&request))?, calls)?;
    let explanation = call(|| decider.explain(&request, &surroundings))?;
    indexes(explanation.rows.iter().map(|row| row.index), calls)?;
    indexes(explanation.cause.map(|cause| cause.index), calls)
}

/// The handle checks the length of the result.
fn detect(input: &Input<'_>) -> Verdict {
    let activity = |number: u32| match number % 3 {
        0 => detecting::Activity::Denials,
        1 => detecting::Activity::PeakDenials,
        _ => detecting::Activity::Access(detecting::Access {
            target: agent(number),
            baseline_calls: 0,
            first_day: TODAY,
            registered_day: None,
        }),
    };
    let observations = input.list(|number| detecting::Observation {
        caller: "ada".to_owned(),
        day: TODAY,
        first_allowed_day: (number > 0).then_some(TODAY - 20),
        activity: activity(number),
        count: u64::from(number) + 1,
    });
    let decider = &input.deciders.agents;
    call(|| decider.detect(&observations, TODAY - 30))?;
    call(|| decider.caveat(TODAY, TODAY)).map(drop)
}

/// The handle checks the indexes in the results.
fn alerts(input: &Input<'_>) -> Verdict {
    let budgets = input.list(|number| alerting::Budget {
        used_share: f64::from(number) / 2.0,
        projected: Some(100),
        limit: u64::from(number),
    });
    let failures = input.list(|number| alerting::TaskFailures {
        calls: u64::from(number),
        failed: u64::from(number),
        has_several_callers: true,
    });
    let credentials = input.list(|number| alerting::Credential {
        kind: alerting::CredentialKind::Certificate,
        start_ms: NOW_MS / 2,
        end_ms: NOW_MS - 1 + u64::from(number) * 3_600_000,
    });
    let decider = &input.deciders.agents;
    call(|| decider.check_budgets(&budgets))?;
    call(|| decider.check_backlog(u64::from(input.size)))?;
    call(|| decider.find_failing(&failures))?;
    call(|| decider.find_expiring(&credentials, NOW_MS)).map(drop)
}

fn effect(input: &Input<'_>) -> Verdict {
    use reviewing::{Change, Effect, ExampleFile, Topic};
    let judge = |change| {
        let proposal = reviewing::Proposal {
            change,
            name: agent(0),
            namespace: None,
            proposer: kgents_types::caller::anonymous_id("example.org"),
            tenant: None,
        };
        call(|| input.deciders.agents.judge_effect(&proposal))
    };
    let examples = |topic| {
        Change::RoutingExamples(reviewing::ExamplesChange {
            before: ExampleFile::Absent,
            after: ExampleFile::Parsed(reviewing::ExampleSet {
                agent: agent(0),
                skill: None,
                examples: input.list(|number| format!("book {number} seats")),
                counter_examples: Vec::new(),
            }),
            examples_max: 200,
            agent_namespace: None,
            mesh_namespace: None,
            routes_mentions: true,
            has_routing_reflex: false,
            topic,
        })
    };
    judge(examples(None))?;
    let scale = reviewing::ScaleChange {
        before: Some(3),
        after: Some(input.size),
    };
    for change in [
        examples(Some(Topic::Within)),
        examples(Some(Topic::Unknown)),
        Change::Scale(scale),
        Change::AgentCard,
        Change::Policy,
        Change::Budget,
        Change::Reflex,
        Change::Image,
    ] {
        require(
            !matches!(judge(change)?, Effect::NeedsTopic(_)),
            "it asked for a topic that it has, or for a change without examples",
        )?;
    }
    advise(
        !matches!(judge(Change::Policy)?, Effect::Harmless(_)),
        "it finds a change of policies harmless, so one may merge without an approval",
    )
}
