//! The closed sets of values in audit events. Each keeps a value that only a newer release knows.

mod method;
mod reason;
mod routing_method;

pub use crate::action_type::ActionType;
pub use method::Method;
pub use reason::Reason;
pub use routing_method::RoutingMethod;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{InferenceApi, McpCall};
    use serde::Serialize;
    use serde::de::DeserializeOwned;
    use std::fmt::Debug;

    fn check<T>(known: Vec<T>)
    where
        T: Debug + PartialEq + Serialize + DeserializeOwned,
    {
        for value in known {
            let json = serde_json::to_string(&value).unwrap();
            assert_eq!(serde_json::from_str::<T>(&json).unwrap(), value, "{json}");
        }
        let newer = r#""A_VALUE_FROM_A_NEWER_RELEASE""#;
        let value: T = serde_json::from_str(newer).unwrap();
        assert_eq!(serde_json::to_string(&value).unwrap(), newer);
    }

    #[test]
    fn each_value_has_a_name_of_its_own_and_an_unknown_one_is_kept() {
        check(ActionType::known());
        check(Method::known());
        check(Reason::known());
        check(RoutingMethod::known());
    }

    #[test]
    fn every_named_mcp_method_is_known() {
        for name in McpCall::METHODS.into_iter().chain([McpCall::OTHER]) {
            assert_eq!(Method::from(name).label(), name);
        }
    }

    #[test]
    fn every_model_api_is_known() {
        for api in InferenceApi::FIXED.into_iter().chain([InferenceApi::Model]) {
            assert_eq!(Method::from(api.name()), Method::Inference(api));
        }
    }

    #[test]
    fn an_unknown_action_is_no_call_and_has_a_bounded_label() {
        let newer = ActionType::from("TELEPORT");
        assert!(!newer.is_call());
        assert_eq!(newer.label(), "other");
    }
}
