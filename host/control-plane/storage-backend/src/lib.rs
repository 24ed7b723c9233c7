//! Opens a mesh's storage, in its data folder or in PostgreSQL. [`State`] offers either through the
//! traits of `kgents-storage-api`. [`postgres`] implements them for the database, and elects the
//! one replica that may write. `kgents-records` defines what the rows hold. [`space`] keeps a
//! reserve for a full disk.
//!
//! Invariants:
//! - A data folder that uses a database says so in [`LINK_FILE`], so no command mistakes it for an
//!   empty mesh.
//! - Without the state key, the database reveals no secret and accepts no forged row or record.
//! - Once another replica leads, no write of the previous leader takes effect.

mod caches;
mod error;
pub mod postgres;
mod state;

pub use error::Error;
pub use kgents_disk_space as space;
pub use state::{LINK_FILE, Link, State};
