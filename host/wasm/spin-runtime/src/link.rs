//! Builds an application's linker: WASI 0.2, wasi:http, and Spin's key-value and variables
//! interfaces.

use wasmtime::StoreContextMut;
use wasmtime::component::{HasSelf, Linker, Resource};
use wasmtime_wasi_http::p2::HttpResult;
use wasmtime_wasi_http::p2::bindings::http::outgoing_handler::Host as _;
use wasmtime_wasi_http::p2::bindings::http::types::{self, Scheme};
use wasmtime_wasi_http::p2::types::{HostFutureIncomingResponse, HostOutgoingRequest};
use wasmtime_wasi_http::{RequestOptions, WasiHttp, WasiHttpView as _};

use crate::bindings::fermyon::spin::{key_value, variables};
use crate::outbound::SELF_HOST;
use crate::state::Guest;

/// The interface for outbound requests. The linker matches it to any 0.2 version.
const OUTGOING_HANDLER: &str = "wasi:http/outgoing-handler@0.2.12";

/// Builds a linker with the interfaces listed in `check`.
pub(crate) fn linker(engine: &wasmtime::Engine) -> wasmtime::Result<Linker<Guest>> {
    let mut linker = Linker::new(engine);
    let l = &mut linker;
    wasmtime_wasi::p2::add_to_linker_async(l)?;
    let options = types::LinkOptions::default();
    types::add_to_linker::<_, WasiHttp>(l, &options, Guest::http)?;
    l.instance(OUTGOING_HANDLER)?.func_wrap(
        "handle",
        |mut store: StoreContextMut<'_, Guest>, (request, options)| match send(
            store.data_mut(),
            request,
            options,
        ) {
            Ok(response) => Ok((Ok(response),)),
            // Errors that are not WASI error codes become traps.
            Err(error) => Ok((Err(error.downcast()?),)),
        },
    )?;
    key_value::add_to_linker::<_, HasSelf<Guest>>(l, |guest| guest)?;
    variables::add_to_linker::<_, HasSelf<Guest>>(l, |guest| guest)?;
    Ok(linker)
}

/// Sends a guest's request like wasi:http does, except that a request without a host goes to
/// the guest's own application.
fn send(
    guest: &mut Guest,
    request: Resource<HostOutgoingRequest>,
    options: Option<Resource<RequestOptions>>,
) -> HttpResult<Resource<HostFutureIncomingResponse>> {
    let mut http = guest.http();
    let outgoing = http.table.get_mut(&request)?;
    if outgoing.authority.as_deref().is_none_or(str::is_empty) {
        outgoing.authority = Some(SELF_HOST.to_owned());
        outgoing.scheme = Some(Scheme::Http);
    }
    http.handle(request, options)
}
