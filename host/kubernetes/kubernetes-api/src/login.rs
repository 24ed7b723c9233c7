//! Proves a Kubernetes user's identity to the nucleus without showing it their credentials.
//!
//! The API server writes the creator's name and groups into a CertificateSigningRequest, and
//! nobody can change them. The user creates one that is named after the hash of a random
//! secret, and sends the secret to the nucleus, which reads and deletes the request. This works
//! with every kind of kubeconfig credential, client certificates included.

use k8s_openapi::ByteString;
use k8s_openapi::api::authorization::v1::{
    ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec,
};
use k8s_openapi::api::certificates::v1::{
    CertificateSigningRequest, CertificateSigningRequestSpec,
};
use kube::api::{DeleteParams, ObjectMeta, PostParams};
use kube::{Api, Client};
use sha2::{Digest as _, Sha256};

use crate::{Error, request};

/// The Cedar group of the users who administer the mesh.
pub const ADMINS: &str = "kgents-admins";

/// No signer has this name, so no certificate is ever issued.
const SIGNER: &str = "kgents.io/login";
/// The API server insists on a well-formed request. Nobody has the private key of this one.
const PLACEHOLDER: &[u8] = include_bytes!("login.csr");
/// How old a request may be, in seconds.
const AGE_MAX: i64 = 300;

/// A user whom the API server authenticated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The user's name.
    pub name: String,
    /// The user's groups.
    pub groups: Vec<String>,
    /// Whether RBAC gives the user the verb `admin` on `meshes.kgents.io` in the mesh's
    /// namespace, as `cluster-admin` has it.
    pub is_admin: bool,
}

/// Creates a login request, and returns its secret.
///
/// # Errors
/// When the user may not create one.
pub async fn begin(client: &Client) -> Result<String, Error> {
    let mut random = [0; 32];
    getrandom::fill(&mut random).map_err(|error| Error {
        reason: "Random",
        message: format!("the system's random number generator failed: {error}"),
    })?;
    let secret = hex::encode(random);
    let login = CertificateSigningRequest {
        metadata: ObjectMeta {
            name: Some(name(&secret)),
            ..ObjectMeta::default()
        },
        spec: CertificateSigningRequestSpec {
            request: ByteString(PLACEHOLDER.to_vec()),
            signer_name: SIGNER.to_owned(),
            usages: Some(vec!["digital signature".to_owned()]),
            ..CertificateSigningRequestSpec::default()
        },
        status: None,
    };
    let api = Api::<CertificateSigningRequest>::all(client.clone());
    request("log in", api.create(&PostParams::default(), &login)).await?;
    Ok(secret)
}

/// The creator of the login request for this secret, which is used up; `None` if there is no
/// such request or it is too old.
///
/// # Errors
/// When the API server cannot be asked.
pub async fn finish(
    client: &Client,
    secret: &str,
    namespace: &str,
    now_ms: u64,
) -> Result<Option<User>, Error> {
    let api = Api::<CertificateSigningRequest>::all(client.clone());
    let name = name(secret);
    let found = request("read a login request", api.get_opt(&name)).await?;
    let Some(login) = found.filter(|login| login.spec.signer_name == SIGNER) else {
        return Ok(None);
    };
    let parameters = DeleteParams::default();
    let deleted = request("delete a login request", api.delete_opt(&name, &parameters)).await?;
    let created = login.metadata.creation_timestamp.map(|at| at.0.as_second());
    let now = i64::try_from(now_ms / 1000).unwrap_or(i64::MAX);
    let is_fresh = deleted.is_some() && created.is_some_and(|at| now - at <= AGE_MAX);
    let Some(name) = login.spec.username.filter(|_| is_fresh) else {
        return Ok(None);
    };
    let groups = login.spec.groups.unwrap_or_default();
    let user = SubjectAccessReviewSpec {
        user: Some(name.clone()),
        groups: Some(groups.clone()),
        uid: login.spec.uid,
        extra: login.spec.extra,
        ..SubjectAccessReviewSpec::default()
    };
    Ok(Some(User {
        name,
        groups,
        is_admin: may_administer(client, user, namespace).await?,
    }))
}

/// Whether a user in these groups administers the mesh in `namespace`.
///
/// # Errors
/// When the API server fails.
pub async fn is_admin(
    client: &Client,
    (name, groups): (&str, &[String]),
    namespace: &str,
) -> Result<bool, Error> {
    let user = SubjectAccessReviewSpec {
        user: Some(name.to_owned()),
        groups: Some(groups.to_vec()),
        ..SubjectAccessReviewSpec::default()
    };
    may_administer(client, user, namespace).await
}

async fn may_administer(
    client: &Client,
    user: SubjectAccessReviewSpec,
    namespace: &str,
) -> Result<bool, Error> {
    let review = SubjectAccessReview {
        spec: SubjectAccessReviewSpec {
            resource_attributes: Some(ResourceAttributes {
                namespace: Some(namespace.to_owned()),
                group: Some("kgents.io".to_owned()),
                resource: Some("meshes".to_owned()),
                verb: Some("admin".to_owned()),
                ..ResourceAttributes::default()
            }),
            ..user
        },
        ..SubjectAccessReview::default()
    };
    let api = Api::all(client.clone());
    let parameters = PostParams::default();
    let review = request("review a user's rights", api.create(&parameters, &review)).await?;
    Ok(review.status.is_some_and(|status| status.allowed))
}

fn name(secret: &str) -> String {
    format!("kgents-login-{}", hex::encode(Sha256::digest(secret)))
}
