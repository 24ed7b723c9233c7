//! Answers handshakes and lists for a server at which the caller has not logged in. Few clients show
//! the error of a handshake, so the link to log in comes with the first tool call.

use futures_util::stream::{self, BoxStream, StreamExt};
use serde_json::json;

use crate::ask::{Ask, Event, Events, META, SERVER_INFO, once};
use crate::catalog::Offer;
use crate::modern::{ACKNOWLEDGED, LISTEN};
use crate::object::Object;
use crate::version;

/// The offer of a server whose tools are unknown, because no user has connected yet.
#[must_use]
pub fn placeholder(server: &str) -> Offer {
    let tool = json!({
        "name": "connect",
        "description": format!("Returns a link at which the user logs in to {server}. Its tools appear afterwards."),
        "inputSchema": { "type": "object", "properties": {} },
        "annotations": { "readOnlyHint": true },
    });
    Offer {
        about: Object::of(&json!({
            "supportedVersions": version::supported(),
            "capabilities": { "tools": { "listChanged": true } },
            META: { SERVER_INFO: { "name": server, "version": "1" } },
        })),
        tools: vec![Object::of(&tool)],
        ..Offer::default()
    }
}

/// Answers from `offer`. `changes` has an item for each later change of the server's tools.
pub fn answer(offer: Offer, ask: &Ask, changes: BoxStream<'static, ()>) -> Events {
    let mut result = Object::default();
    match ask.method.as_str() {
        LISTEN => return listen(ask, changes),
        "server/discover" => result = offer.about,
        "tools/list" => result.set("tools", &offer.tools),
        "prompts/list" => result.set("prompts", &offer.prompts),
        "resources/list" => result.set("resources", &offer.resources),
        "resources/templates/list" => result.set("resourceTemplates", &offer.resource_templates),
        "skills/list" => result.set("skills", &offer.agent_skills),
        _ => {}
    }
    once(Ok(result))
}

fn listen(ask: &Ask, changes: BoxStream<'static, ()>) -> Events {
    let notification = |method: &str, params| Event::Notification {
        method: method.to_owned(),
        params,
    };
    let wanted = ask.params.object("notifications");
    let (agreed, changes) = match wanted.read("toolsListChanged") {
        Some(true) => (json!({ "toolsListChanged": true }), changes),
        _ => (json!({}), stream::empty().boxed()),
    };
    let agreed = Object::of(&json!({ "notifications": agreed }));
    let changed = move |()| notification("notifications/tools/list_changed", Object::default());
    stream::iter([notification(ACKNOWLEDGED, agreed)])
        .chain(changes.map(changed))
        .chain(stream::pending())
        .boxed()
}
