//! Single sign-on to the mesh, and each user's own login at MCP servers. In both the mesh is an
//! OAuth client. It has no cookie or session, and issues a token only to carry groups from UserInfo.
//!
//! Reading order: `http_client`, `single_sign_on`, `connections`, `routes`.

pub mod connections;
mod http_client;
mod routes;
pub mod single_sign_on;

pub use connections::Connections;
pub use routes::LoginRoutes;
