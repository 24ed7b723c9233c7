//! Mistakes with the providers of language models, and with their clients.

use std::net::TcpListener;

use kgents_tests::process::free_address;
use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Mesh, Setup};
use serde_json::{Value, json};

use super::symptom::{Outcome, answered};
use super::{Fix, Mistake, World, check, reconfigure, remove};
use crate::governance::inference::{chat, generate};

const KEY: &str = "sk-key-of-the-vendor";
const CHAT: &str = "/v1/chat/completions";

/// The provider `vendor`, and the model that the client asks for.
pub struct Models {
    mesh: Mesh,
    address: String,
    server: Option<Scripted>,
    model: &'static str,
}

impl World for Models {
    fn mesh(&self) -> &Mesh {
        &self.mesh
    }
}

/// Refuses requests as OpenAI does.
fn serve(request: &Received, reply: &mut Reply) {
    let (status, code, message) = if !request.path.starts_with("/v1/") {
        (404, "unknown_url", "Invalid URL (POST /chat/completions)")
    } else if !format!("{:?}", request.headers).contains(KEY) {
        (401, "invalid_api_key", "Incorrect API key provided")
    } else if request.json()["model"] == "gpt-3" {
        (404, "model_not_found", "The model `gpt-3` does not exist")
    } else {
        return generate(request, reply);
    };
    reply.head(status, &[("content-type", "application/json")]);
    reply.write(&json!({ "error": { "message": message, "code": code } }).to_string());
}

impl Models {
    fn start_provider(&mut self) {
        self.server = Some(Scripted::on(
            TcpListener::bind(&self.address).unwrap(),
            serve,
        ));
    }

    fn settings(&self, path: &str, models: &[&str]) -> Value {
        let url = format!("http://{}{path}", self.address);
        let vendor = json!({ "url": url, "models": models, "key_file": "vendor.key" });
        json!({ "reservations": "estimate", "providers": { "vendor": vendor } })
    }

    fn configure(&mut self, path: &str, models: &[&str]) {
        let settings = self.settings(path, models);
        reconfigure(&mut self.mesh, &settings);
    }

    fn ask(&mut self) -> Outcome {
        answered(&self.mesh.client().post(CHAT, &chat(self.model, false)))
    }
}

pub const MISTAKES: &[Mistake<Models>] = &[
    Mistake {
        title: "The local model server is not running",
        stage: |_| {},
        attempt: Models::ask,
        names: &["`vendor`", "refused"],
        fix: Fix::Edit("start", Models::start_provider),
    },
    Mistake {
        title: "The provider's key was rotated",
        stage: |it| it.mesh.write("vendor.key", "sk-former-key"),
        attempt: Models::ask,
        names: &["`vendor`", "Incorrect API key provided"],
        fix: Fix::Edit("`key_file`", |it| it.mesh.write("vendor.key", KEY)),
    },
    Mistake {
        title: "The file with the key is missing",
        stage: |it| remove(&it.mesh, "vendor.key"),
        attempt: Models::ask,
        names: &["`vendor`", "vendor.key"],
        fix: Fix::Edit("`key_file`", |it| it.mesh.write("vendor.key", KEY)),
    },
    Mistake {
        title: "The provider's `url` lacks `/v1`",
        stage: |it| it.configure("", &["gpt-*"]),
        attempt: Models::ask,
        names: &["vendor", "404"],
        fix: Fix::Edit("`/v1`", |it| it.configure("/v1", &["gpt-*"])),
    },
    Mistake {
        title: "The vendor has retired the model",
        stage: |it| it.model = "gpt-3",
        attempt: Models::ask,
        names: &["vendor", "`gpt-3` does not exist"],
        fix: Fix::Edit("model", |it| it.model = "gpt-5"),
    },
    Mistake {
        title: "No provider lists the model",
        stage: |it| it.model = "o3",
        attempt: Models::ask,
        names: &["`o3`", "provider"],
        fix: Fix::Edit("`models`", |it| it.configure("/v1", &["gpt-*", "o3"])),
    },
    Mistake {
        title: "An Anthropic client asks for a model of an OpenAI provider",
        stage: |it| it.model = "gpt-5",
        attempt: |it| {
            let client = it.mesh.client().with("anthropic-version", "2023-06-01");
            answered(&client.post("/v1/messages", &chat(it.model, false)))
        },
        names: &["`gpt-5`", "nthropic"],
        fix: Fix::Edit("`api: anthropic`", |it| {
            let mut settings = it.settings("/v1", &["gpt-*"]);
            let mut second = it.settings("", &["gpt-*"])["providers"]["vendor"].take();
            second["api"] = json!("anthropic");
            settings["providers"]["vendor-messages"] = second;
            reconfigure(&mut it.mesh, &settings);
        }),
    },
    Mistake {
        title: "No policy lets the user call the model",
        stage: |_| {},
        attempt: |it| answered(&it.mesh.client_of("sam").post(CHAT, &chat("gpt-5", false))),
        names: &["sam", "gpt-5", "polic"],
        fix: Fix::Run("kgents access grant"),
    },
];

#[test]
#[ignore = "slow"]
fn each_mistake_is_named_and_its_advice_mends_it() {
    let mut world = Models {
        mesh: Mesh::folders(Setup::default()),
        address: free_address(),
        server: None,
        model: "gpt-5",
    };
    let settings = world.settings("/v1", &["gpt-*"]);
    world.mesh.write("mesh.yaml", &settings.to_string());
    world.mesh.write("vendor.key", KEY);
    world.mesh.up();
    check("Models", world, MISTAKES);
}
