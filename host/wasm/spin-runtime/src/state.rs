//! The wasmtime store data of one guest.

use std::sync::Arc;

use kgents_engine::MemoryLimiter;
use wasmtime::component::ResourceTable;
use wasmtime_wasi::{FsPerms, WasiCtx, WasiCtxBuilder, WasiCtxView, WasiView};
use wasmtime_wasi_http::{WasiHttpCtx, WasiHttpCtxView, WasiHttpView};

use crate::guest_stdio::{Channel, GuestOutput};
use crate::outbound::Outbound;
use crate::permissions::Permissions;

/// Limit on a guest's resource handles (bodies, streams, headers, stores), which use host memory.
/// A request needs about ten, and each outbound request six more.
const RESOURCES_MAX: usize = 2000;

/// Size limit of one header map.
const FIELDS_BYTES_MAX: usize = 64 * 1024;

/// The store data of one instance.
pub(crate) struct Guest {
    pub(crate) permissions: Arc<Permissions>,
    pub(crate) limiter: MemoryLimiter,
    pub(crate) outbound: Outbound,
    pub(crate) table: ResourceTable,
    /// Key-value stores it has open.
    pub(crate) stores_open: usize,
    output: [GuestOutput; 2],
    wasi: WasiCtx,
    http: WasiHttpCtx,
}

impl Guest {
    /// Builds the guest's WASI context. Fails if its static files cannot be opened.
    pub(crate) fn new(
        permissions: &Arc<Permissions>,
        outbound: Outbound,
    ) -> wasmtime::Result<Self> {
        let mut table = ResourceTable::new();
        table.set_max_capacity(RESOURCES_MAX);
        let stdout = GuestOutput::new(&permissions.logger, Channel::Stdout);
        let stderr = GuestOutput::new(&permissions.logger, Channel::Stderr);
        let mut wasi = WasiCtxBuilder::new();
        wasi.envs(&permissions.environment)
            .stdout(stdout.clone())
            .stderr(stderr.clone())
            // Sockets are linked because standard libraries import them, but all use is denied.
            .allow_tcp(false)
            .allow_udp(false)
            .allow_ip_name_lookup(false);
        if let Some(folder) = &permissions.files {
            wasi.preopened_dir(folder, "/", FsPerms::ReadOnly)?;
        }
        let mut http = WasiHttpCtx::new();
        http.set_field_size_limit(FIELDS_BYTES_MAX);
        Ok(Self {
            limiter: MemoryLimiter::without_trap(permissions.limits.memory_bytes),
            permissions: Arc::clone(permissions),
            outbound,
            table,
            stores_open: 0,
            output: [stdout, stderr],
            wasi: wasi.build(),
            http,
        })
    }

    /// Logs the rest of a request's output. The instance's next request has limits of its own.
    pub(crate) fn end_request(&self) {
        self.output.iter().for_each(GuestOutput::end_request);
    }
}

impl WasiView for Guest {
    fn ctx(&mut self) -> WasiCtxView<'_> {
        WasiCtxView {
            ctx: &mut self.wasi,
            table: &mut self.table,
        }
    }
}

impl WasiHttpView for Guest {
    fn http(&mut self) -> WasiHttpCtxView<'_> {
        WasiHttpCtxView {
            hooks: &mut self.outbound,
            table: &mut self.table,
            ctx: &mut self.http,
        }
    }
}
