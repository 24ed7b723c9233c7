//! Why a call's arguments are refused. A message follows "invalid arguments: ".

/// Arguments that policies and a server could read differently.
#[derive(Debug, thiserror::Error)]
pub enum InvalidArguments {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("they are not an object")]
    NotObject,
    #[error("they nest deeper than {0} levels")]
    TooDeep(usize),
    #[error("`{given:.64}` must be spelt `{name:.64}`")]
    Misspelt { given: String, name: String },
    #[error("`{0:.64}` has several defaults, so it must be given")]
    SeveralDefaults(String),
    #[error("`{0:.64}` is missing")]
    Missing(String),
    #[error("`{name:.64}` {mismatch}")]
    Member { name: String, mismatch: Mismatch },
    #[error("an element of a list {0}")]
    Element(Mismatch),
}

/// How a value differs from its schema.
#[derive(Debug, thiserror::Error)]
pub enum Mismatch {
    #[error("is JSON in a string; send the list or object itself")]
    JsonInString,
    #[error("must be of type {}", .0.join(" or "))]
    Type(Vec<String>),
    /// Has the listed values as JSON, shortened.
    #[error("must be one of {0}")]
    Value(String),
}
