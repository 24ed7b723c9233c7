//! Resolves the name of a model or an alias to providers. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::error::CatalogError;
use crate::provider::Provider;
use crate::request::Mode;

/// Gemini accepts a model's name with and without this prefix, and lists it with the prefix.
const GEMINI_PREFIX: &str = "models/";

/// The providers and aliases of a mesh.
#[derive(Clone)]
pub struct Catalog {
    /// In order of preference.
    pub(crate) providers: Vec<Arc<Provider>>,
    pub(crate) aliases: BTreeMap<String, Vec<String>>,
    pub(crate) mode: Mode,
}

/// A model at one provider.
#[derive(Clone)]
pub(crate) struct Target {
    pub provider: Arc<Provider>,
    pub model: String,
    /// Whether an alias selected the model, whose name must then replace the caller's.
    pub is_aliased: bool,
}

/// The distinct regions of these targets' providers, in order. `None` stands for a provider without
/// a region, and for no provider, so the list is never empty.
pub(crate) fn regions<'a>(targets: impl IntoIterator<Item = &'a Target>) -> Vec<Option<String>> {
    let mut regions = Vec::new();
    for target in targets {
        if !regions.contains(&target.provider.region) {
            regions.push(target.provider.region.clone());
        }
    }
    if regions.is_empty() {
        regions.push(None);
    }
    regions
}

impl Catalog {
    /// Takes providers in order of preference, and the models of each alias in order.
    ///
    /// # Errors
    /// If no provider serves a model of an alias, or a provider has a reserved header.
    pub fn new(
        providers: Vec<Provider>,
        aliases: BTreeMap<String, Vec<String>>,
    ) -> Result<Self, CatalogError> {
        providers.iter().try_for_each(crate::headers::check)?;
        for (alias, models) in &aliases {
            let is_unknown =
                |model: &&String| !providers.iter().any(|provider| provider.serves(model));
            if let Some(model) = models.iter().find(is_unknown) {
                return Err(CatalogError::UnservedModel {
                    alias: alias.clone(),
                    model: model.clone(),
                });
            }
        }
        let providers = providers.into_iter().map(Arc::new).collect();
        Ok(Self {
            providers,
            aliases,
            mode: Mode::WorstCase,
        })
    }

    /// Sets what calls reserve; their worst case by default.
    #[must_use]
    pub fn with_mode(self, mode: Mode) -> Self {
        Self { mode, ..self }
    }

    /// The name that policies and prices see. Gemini's prefix is removed, so that a caller cannot
    /// avoid them with it, unless the operator writes names with that prefix too.
    pub(crate) fn canonical<'a>(&self, name: &'a str) -> &'a str {
        let is_configured = || {
            let mut patterns = self.providers.iter().flat_map(|provider| &provider.models);
            patterns.any(|pattern| {
                pattern.starts_with(GEMINI_PREFIX) && kgents_wildcard::matches(pattern, name)
            })
        };
        name.strip_prefix(GEMINI_PREFIX)
            .filter(|_| !is_configured())
            .unwrap_or(name)
    }

    /// The aliases, and the models that providers name without a pattern.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        let models = self.providers.iter().flat_map(|provider| &provider.models);
        let names = self.aliases.keys().chain(models).map(String::as_str);
        names.filter(|name| !name.contains('*'))
    }

    /// The targets of a canonical name, in the order in which they are tried.
    pub(crate) fn targets(&self, name: &str) -> Vec<Target> {
        let own = [name.to_owned()];
        let alias = self.aliases.get(name);
        let mut targets = Vec::new();
        for model in alias.map_or(own.as_slice(), Vec::as_slice) {
            let serving = self
                .providers
                .iter()
                .filter(|provider| provider.serves(model));
            targets.extend(serving.map(|provider| Target {
                provider: Arc::clone(provider),
                model: model.clone(),
                is_aliased: alias.is_some(),
            }));
        }
        targets
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn catalog(alias: &[&str]) -> Result<Catalog, CatalogError> {
        let serving = |name, models: &[&str]| Provider {
            models: models.iter().map(|model| (*model).to_owned()).collect(),
            ..crate::provider::tests::provider(name)
        };
        let providers = vec![
            serving("a", &["x", "models/old-*"]),
            serving("b", &["x", "y"]),
        ];
        let models = alias.iter().map(|model| (*model).to_owned()).collect();
        Catalog::new(providers, [("fast".to_owned(), models)].into())
    }

    #[test]
    fn an_alias_lists_each_model_at_each_of_its_providers() {
        let targets = catalog(&["y", "x"]).unwrap().targets("fast");
        let named = targets
            .iter()
            .map(|it| format!("{}@{}", it.model, it.provider.name));
        assert_eq!(named.collect::<Vec<_>>(), ["y@b", "x@a", "x@b"]);
        assert!(catalog(&["z"]).err().unwrap().to_string().contains("`z`"));
    }

    #[test]
    fn a_model_has_one_name_with_and_without_the_prefix_of_gemini() {
        let catalog = catalog(&["x"]).unwrap();
        assert_eq!(catalog.canonical("models/x"), "x");
        assert_eq!(catalog.canonical("models/old-1"), "models/old-1");
    }
}
