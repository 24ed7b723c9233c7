//! Declares structs that keep selected members of a JSON object unparsed.

/// Declares a struct with one `Option<&RawValue>` for each member of a top-level object, and
/// implements [`Members`](kgents_types::json::members::Members) for it. `proto_names` is that
/// trait's `PROTO_NAMES`.
macro_rules! raw_members {
    (
        $(#[$attribute:meta])*
        struct $name:ident { $($field:ident: $member:literal,)+ }
        proto_names: $proto_names:literal
    ) => {
        $(#[$attribute])*
        #[derive(Default)]
        struct $name<'de> {
            $($field: Option<&'de serde_json::value::RawValue>,)+
        }

        impl<'de> kgents_types::json::members::Members<'de> for $name<'de> {
            const AT: &'static str = "";
            const NAMES: &'static [&'static str] = &[$($member),+];
            const PROTO_NAMES: bool = $proto_names;

            fn take<A: serde::de::MapAccess<'de>>(
                &mut self,
                index: usize,
                map: &mut A,
                _fault: &mut Option<kgents_types::json::members::Fault>,
            ) -> Result<(), A::Error> {
                let raw = map.next_value()?;
                if let Some(field) = [$(&mut self.$field),+].into_iter().nth(index) {
                    *field = Some(raw);
                }
                Ok(())
            }
        }
    };
}

pub(crate) use raw_members;
