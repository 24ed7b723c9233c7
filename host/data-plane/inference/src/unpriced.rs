//! Decides whether mesh.yaml has a price for something that a call used. Pure.
//!
//! The names are those of the audit event's `unpriced`: a key of a model's prices, a feature, or
//! `model=NAME`. A settlement and the alert ask the same question, so the alert ends with the
//! setting that would have priced the call.

use std::collections::BTreeSet;

use crate::features::{AUDIO_INPUT, AUDIO_OUTPUT};
use crate::provider::Provider;
use crate::tier::{TIER, tier_factor};
use crate::usage::Usage;

/// The start of the name for a further model.
pub(crate) const MODEL: &str = "model=";
const NAME_CHARS_MAX: usize = 128;
/// The most names in one audit event.
const NAMES_MAX: usize = 16;

/// The kinds of token in `usage` whose price has no default.
pub(crate) fn kinds(usage: &Usage) -> impl Iterator<Item = &'static str> {
    let long_writes = usage.cache_write_1h.saturating_add(usage.cache_write_12h);
    [
        ("audio_input", usage.audio_input),
        ("audio_output", usage.audio_output),
        ("cache_write", usage.cache_write.saturating_sub(long_writes)),
        ("cache_write_12h", usage.cache_write_12h),
    ]
    .into_iter()
    .filter_map(|(name, tokens)| (tokens > 0).then_some(name))
}

/// Whether a call of `model` that uses `name` cannot be priced. A model without any price lacks no
/// further one.
pub(crate) fn lacks(provider: &Provider, model: &str, name: &str) -> bool {
    if let Some(other) = name.strip_prefix(MODEL) {
        return provider.price(other).is_none();
    }
    let Some(price) = provider.price(model) else {
        return false;
    };
    let lacks_all = |features: &[&str]| {
        let mut features = features.iter();
        features.all(|feature| provider.feature_price(feature).is_none())
    };
    match name {
        "audio_input" => price.rates.audio_input.is_none() && lacks_all(&AUDIO_INPUT),
        "audio_output" => price.rates.audio_output.is_none() && lacks_all(&AUDIO_OUTPUT),
        "cache_write" => price.rates.cache_write.is_none(),
        "cache_write_12h" => price.rates.cache_write_12h.is_none(),
        _ => match name.strip_prefix(TIER) {
            Some(tier) => tier_factor(provider, price, tier).is_none(),
            None => lacks_all(&[name]),
        },
    }
}

/// The names to record. A caller or a provider can put any text in an option's value, and no such
/// text belongs in the audit trail, so `?` replaces it.
pub(crate) fn recordable(names: impl Iterator<Item = String>) -> Vec<String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"=_-.:/@".contains(&byte);
    let names = names.map(|name| {
        if name.len() <= NAME_CHARS_MAX && name.bytes().all(is_plain) {
            return name;
        }
        let option = name.split_once('=').map_or("", |(option, _)| option);
        format!("{option}=?")
    });
    let names: BTreeSet<_> = names.collect();
    names.into_iter().take(NAMES_MAX).collect()
}
