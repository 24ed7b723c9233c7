//! The ConfigMap with what pods need for their sidecar. The chart writes the container and its
//! volumes, and the nucleus adds the mesh key.

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use serde_json::json;

use crate::{Error, request};

const NAME: &str = "kgents-sidecar";

/// Adds the mesh key, unless it is there.
///
/// # Errors
/// When the ConfigMap is missing or may not be changed.
pub async fn publish_key(client: &Client, namespace: &str, mesh_key: &str) -> Result<(), Error> {
    let api = Api::<ConfigMap>::namespaced(client.clone(), namespace);
    let (patch, params) = (
        Patch::Merge(json!({ "data": { "meshKey": mesh_key } })),
        PatchParams::default(),
    );
    request(
        "update the ConfigMap `kgents-sidecar`",
        api.patch(NAME, &params, &patch),
    )
    .await
    .map(drop)
}

/// The ConfigMap, as JSON.
///
/// # Errors
/// When it is missing or may not be read.
pub async fn read(client: &Client, namespace: &str) -> Result<serde_json::Value, Error> {
    let api = Api::<ConfigMap>::namespaced(client.clone(), namespace);
    Ok(json!(
        request("read the ConfigMap `kgents-sidecar`", api.get(NAME)).await?
    ))
}
