//! Declares enums that are stored and sent as text.

/// Declares an enum whose values are written as fixed strings. A string that this release does not
/// know, such as one from a newer sidecar, is kept in the variant `Other` and written back unchanged.
///
/// Variants after `;` include every value of another enum, which must have a constant `ALL`. The
/// function after `by` names such a value.
///
/// ```
/// kgents_types::open_enum! {
///     /// How a rule is applied.
///     pub enum Mode {
///         /// Its actions take effect.
///         Enforce = "enforce",
///     }
/// }
/// assert_eq!(Mode::from("enforce"), Mode::Enforce);
/// assert_eq!(Mode::from("preview").as_str(), "preview");
/// ```
#[macro_export]
macro_rules! open_enum {
    (
        $(#[$meta:meta])*
        $visibility:vis enum $name:ident {
            $($(#[$variant_meta:meta])* $variant:ident = $text:literal,)*
            $(; $($(#[$included_meta:meta])* $included:ident($inner:ty) by $inner_name:expr,)*)?
        }
    ) => {
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq, Eq, Hash)]
        $visibility enum $name {
            $($(#[$variant_meta])* $variant,)*
            $($($(#[$included_meta])* $included($inner),)*)?
            /// A value that this release does not know. Only `From<&str>` should build it.
            Other($crate::open_enum::SmolStr),
        }

        impl $name {
            /// The value as it is stored and sent.
            #[must_use]
            pub fn as_str(&self) -> &str {
                match self {
                    Self::Other(text) => text,
                    known => known.label(),
                }
            }

            /// The value from a closed set, for metrics: like `as_str`, but `other` if it is unknown.
            #[must_use]
            pub fn label(&self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)*
                    $($(Self::$included(value) => ($inner_name)(*value),)*)?
                    Self::Other(_) => "other",
                }
            }

            /// Every value that this release knows.
            #[must_use]
            pub fn known() -> Vec<Self> {
                let values = [$(Self::$variant),*].into_iter();
                $($(let values = values.chain(<$inner>::ALL.iter().copied().map(Self::$included));)*)?
                values.collect()
            }
        }

        impl From<&str> for $name {
            fn from(text: &str) -> Self {
                match text {
                    $($text => return Self::$variant,)*
                    _ => {}
                }
                $($(
                    let mut values = <$inner>::ALL.iter().copied();
                    if let Some(value) = values.find(|value| ($inner_name)(*value) == text) {
                        return Self::$included(value);
                    }
                )*)?
                Self::Other(text.into())
            }
        }

        impl ::std::fmt::Display for $name {
            fn fmt(&self, formatter: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                formatter.pad(self.as_str())
            }
        }

        impl $crate::open_enum::serde::Serialize for $name {
            fn serialize<S>(&self, serializer: S) -> ::std::result::Result<S::Ok, S::Error>
            where
                S: $crate::open_enum::serde::Serializer,
            {
                serializer.serialize_str(self.as_str())
            }
        }

        impl<'de> $crate::open_enum::serde::Deserialize<'de> for $name {
            fn deserialize<D>(deserializer: D) -> ::std::result::Result<Self, D::Error>
            where
                D: $crate::open_enum::serde::Deserializer<'de>,
            {
                let text: $crate::open_enum::SmolStr =
                    $crate::open_enum::serde::Deserialize::deserialize(deserializer)?;
                Ok(Self::from(text.as_str()))
            }
        }
    };
}

#[doc(hidden)]
pub use {serde, smol_str::SmolStr};
