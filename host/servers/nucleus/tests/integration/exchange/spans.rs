//! The spans of an interaction.

use super::world::*;
use kgents_exchange::ReplyBody;
use kgents_ports::Action;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Arc, Mutex, Once};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::registry::Registry;

type Fields = BTreeMap<String, String>;

/// The subscriber is global, so it gives each span to the recorder of the thread that opened it.
struct Recording;

thread_local! {
    static RECORDER: SpanRecorder = SpanRecorder::default();
}

/// Records closed spans with their fields.
#[derive(Clone, Default)]
struct SpanRecorder(Arc<Mutex<Vec<(&'static str, Fields)>>>);

struct FieldVisitor<'a>(&'a mut Fields);

impl Visit for FieldVisitor<'_> {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let text = format!("{value:?}").trim_matches('"').to_owned();
        self.0.insert(field.name().to_owned(), text);
    }
}

impl Layer<Registry> for Recording {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, ctx: Context<'_, Registry>) {
        let mut fields = Fields::new();
        attributes.record(&mut FieldVisitor(&mut fields));
        let span = ctx.span(id).unwrap();
        span.extensions_mut().insert(fields);
        span.extensions_mut().insert(RECORDER.with(Clone::clone));
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, ctx: Context<'_, Registry>) {
        let span = ctx.span(id).unwrap();
        let mut extensions = span.extensions_mut();
        values.record(&mut FieldVisitor(extensions.get_mut::<Fields>().unwrap()));
    }

    fn on_close(&self, id: Id, ctx: Context<'_, Registry>) {
        let span = ctx.span(&id).unwrap();
        let fields = span.extensions().get::<Fields>().unwrap().clone();
        let recorder = span.extensions().get::<SpanRecorder>().unwrap().clone();
        recorder.0.lock().unwrap().push((span.name(), fields));
    }
}

impl SpanRecorder {
    fn names(&self) -> Vec<&'static str> {
        self.0
            .lock()
            .unwrap()
            .iter()
            .map(|(name, _)| *name)
            .collect()
    }

    fn invoke(&self) -> Fields {
        let spans = self.0.lock().unwrap();
        let mut invoked = spans.iter().filter(|(name, _)| *name == "agent.invoke");
        let (_, fields) = invoked.next().unwrap();
        assert!(invoked.next().is_none());
        fields.clone()
    }
}

fn recorder() -> SpanRecorder {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        tracing::subscriber::set_global_default(Registry::default().with(Recording)).unwrap();
    });
    let recorder = RECORDER.with(Clone::clone);
    recorder.0.lock().unwrap().clear();
    recorder
}

#[tokio::test]
async fn each_step_of_a_call_is_a_span() {
    let recorder = recorder();
    let world = World::new();
    world.policy.forbid("ada", Action::Route, "other");
    world.agent.set_behavior(AgentBehavior::Answer(costly(42)));
    once(world.ask("", send("fold paper boats")).await).unwrap();
    let names = recorder.names();
    for name in [
        "exchange.run",
        "identity.verify",
        "router.resolve",
        "policy.evaluate",
        "budget.reserve",
        "audit.append",
        "agent.invoke",
    ] {
        assert!(names.contains(&name), "{name} is not in {names:?}");
    }
    let fields = recorder.invoke();
    for (field, value) in [
        ("agent.source", "ada"),
        ("routing.method", "search"),
        ("result.success", "true"),
        ("result.tokens", "42"),
    ] {
        assert_eq!(fields.get(field).map(String::as_str), Some(value));
    }
    assert!(fields.contains_key("agent.target") && fields.contains_key("routing.score"));
}

#[tokio::test]
async fn a_streams_span_closes_when_the_stream_ends() {
    let recorder = recorder();
    let world = World::new();
    let working = || Event::Say(task("t1", "TASK_STATE_WORKING"));
    world
        .agent
        .set_behavior(AgentBehavior::Stream(vec![working(), working()]));
    let ReplyBody::Events(mut events) = world.ask("helper", stream("hello")).await.body else {
        panic!("a stream is expected");
    };
    events.next().await.unwrap().unwrap();
    assert!(!recorder.names().contains(&"agent.invoke"));
    drop(events);
    assert_eq!(recorder.invoke().get("result.success").unwrap(), "false");
}
