//! Builds the model gateway from `providers` and `aliases` in mesh.yaml.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kgents_config::Config;
use kgents_config::providers::{self, Api, CapField, Feature, KeyHeader, LongPrompt, Reservations};
use kgents_inference::{Catalog, Gateway, Mode, Price, Provider, Rates, Surcharge};
use kgents_ports::Accounts;
use kgents_types::resources::{EnvValue, HeaderCredential};
use prometheus_client::registry::Registry;

/// The context window of most hosted models, and the longest answer of the largest ones.
const CONTEXT_TOKENS: u32 = 128_000;
const OUTPUT_TOKENS: u32 = 128_000;
/// As in OpenAI's clients.
const TIMEOUT: Duration = Duration::from_secs(600);
/// Anthropic's prices of cache writes for five minutes and an hour, as factors of the input price.
const CACHE_WRITE_FACTOR: f64 = 1.25;
const CACHE_WRITE_1H_FACTOR: f64 = 2.0;

/// Builds the gateway, and registers its metrics.
pub fn gateway(
    catalog: Catalog,
    accounts: Arc<dyn Accounts>,
    health: kgents_engine::Health,
    metrics: &mut Registry,
) -> anyhow::Result<Arc<Gateway>> {
    Ok(Arc::new(Gateway::new(catalog, accounts, health, metrics)?))
}

/// Builds the catalog of models. Fails for an alias whose model no provider serves, and for a
/// reserved header.
pub fn catalog(config: &Config) -> anyhow::Result<Catalog> {
    let mut all: Vec<_> = config.mesh.providers.iter().collect();
    all.sort_by_key(|(_, provider)| provider.priority);
    let dir = config.mesh_dir.as_deref().unwrap_or(Path::new("."));
    let providers = all
        .into_iter()
        .map(|(name, settings)| provider(name.get(), settings, dir));
    let aliases = config
        .mesh
        .aliases
        .iter()
        .map(|(name, alias)| (name.clone(), alias.0.clone()));
    let catalog = Catalog::new(providers.collect(), aliases.collect())?;
    Ok(catalog.with_mode(match config.mesh.reservations {
        Reservations::WorstCase => Mode::WorstCase,
        Reservations::Estimate => Mode::Estimate,
    }))
}

/// Whether `model` is an alias, or a provider serves it.
pub fn serves(mesh: &kgents_config::MeshFile, model: &str) -> bool {
    let providers = mesh.providers.iter();
    let providers =
        providers.map(|(name, settings)| provider(name.get(), settings, Path::new(".")));
    // A catalog refuses an alias whose model no provider serves.
    let alias = [(String::new(), vec![model.to_owned()])];
    mesh.aliases.contains_key(model) || Catalog::new(providers.collect(), alias.into()).is_ok()
}

fn provider(name: &str, settings: &providers::Provider, dir: &Path) -> Provider {
    let prices = settings.prices.iter();
    Provider {
        name: name.to_owned(),
        url: settings.url.get().to_owned(),
        region: settings.region.as_ref().map(|it| it.get().to_owned()),
        is_anthropic: settings.api == Some(Api::Anthropic),
        models: settings.models.clone(),
        key_file: settings.key_file.as_ref().map(|file| dir.join(file)),
        key_header: settings.key_header.map(|header| match header {
            KeyHeader::Authorization => "authorization",
            KeyHeader::ApiKey => "api-key",
            KeyHeader::XApiKey => "x-api-key",
        }),
        headers: settings
            .headers
            .iter()
            .map(|(name, value)| header(name, value, dir))
            .collect(),
        session_header: settings.session_header.clone(),
        prices: prices
            .map(|(model, listed)| (model.clone(), price(listed, settings)))
            .collect(),
        default_cap: settings.max_output_tokens.map(u64::from),
        output_tokens: settings.output_tokens.unwrap_or(OUTPUT_TOKENS).into(),
        cap_field: settings.cap_field.map(|field| match field {
            CapField::MaxTokens => "max_tokens",
            CapField::MaxCompletionTokens => "max_completion_tokens",
        }),
        context_tokens: settings.context_tokens.unwrap_or(CONTEXT_TOKENS).into(),
        image_tokens: settings.image_tokens.map(u64::from),
        asks_stream_usage: settings.stream_usage.unwrap_or(true),
        timeout: settings.timeout.map_or(TIMEOUT, |span| span.get()),
        first_token_timeout: settings.first_token_timeout.map(|span| span.get()),
        features: settings
            .features
            .iter()
            .map(|(name, feature)| (name.clone(), surcharge(feature)))
            .collect(),
        shared_ids: settings.shared_ids.clone(),
    }
}

/// A header of a provider, as the credential that reads its value.
pub fn header(name: &str, value: &EnvValue, dir: &Path) -> HeaderCredential {
    let mut header = HeaderCredential {
        name: name.to_owned(),
        ..HeaderCredential::default()
    };
    match value {
        EnvValue::Text(text) => header.value = Some(text.clone()),
        EnvValue::Env { env } => header.env = Some(env.clone()),
        EnvValue::File { file } => header.file = Some(dir.join(file).display().to_string()),
    }
    header
}

fn price(listed: &providers::Price, settings: &providers::Provider) -> Price {
    let anthropic =
        (settings.api == Some(Api::Anthropic)).then_some(listed.input * CACHE_WRITE_FACTOR);
    let rates = Rates {
        input: listed.input,
        cached_input: listed.cached_input.unwrap_or(listed.input),
        cache_write: listed.cache_write.or(anthropic),
        cache_write_1h: listed
            .cache_write_1h
            .unwrap_or(listed.input * CACHE_WRITE_1H_FACTOR),
        output: listed.output,
        reasoning: listed.reasoning.unwrap_or(listed.output),
        cache_write_12h: listed.cache_write_12h,
        audio_input: listed.audio_input,
        audio_output: listed.audio_output,
    };
    let long_prompts = listed.long_prompts.iter();
    Price {
        rates,
        long_prompts: long_prompts
            .map(|long| (long.above.into(), long_rates(&rates, long)))
            .collect(),
        service_tiers: listed.service_tiers.clone(),
    }
}

/// The prices for a long prompt. Those that it does not list keep their ratio to its input or output.
fn long_rates(short: &Rates, long: &LongPrompt) -> Rates {
    let output = long.output.unwrap_or(short.output);
    let scaled = |price: f64, from: f64, to: f64| {
        if from > 0.0 {
            price * to / from
        } else {
            price.max(to)
        }
    };
    let of_input = |price| scaled(price, short.input, long.input);
    let of_output = |price| scaled(price, short.output, output);
    Rates {
        input: long.input,
        cached_input: long.cached_input.unwrap_or(of_input(short.cached_input)),
        cache_write: long.cache_write.or(short.cache_write.map(of_input)),
        cache_write_1h: of_input(short.cache_write_1h),
        cache_write_12h: short.cache_write_12h.map(of_input),
        audio_input: short.audio_input.map(of_input),
        output,
        reasoning: of_output(short.reasoning),
        audio_output: short.audio_output.map(of_output),
    }
}

fn surcharge(feature: &Feature) -> Surcharge {
    Surcharge {
        price_factor: feature.price_factor.unwrap_or(1.0),
        fee_micros: (feature.fee * 1e6).round() as u64,
    }
}
