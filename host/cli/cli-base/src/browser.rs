//! Opens pages in the user's browser.

use std::ffi::OsStr;
use std::io::{self, Write as _};
use std::process::{Command, Stdio};
use std::time::Duration;

/// The note for a failure of either function.
pub const OPEN_YOURSELF: &str = "cannot start a browser; open the link yourself";
/// How long the redirect page is kept for the browser to read.
const OPEN_WAIT: Duration = Duration::from_secs(5);

/// Opens a web page. Other schemes are refused, since a remote mesh supplies the URL.
pub fn open(url: &str) -> io::Result<()> {
    if url.starts_with("https://") || url.starts_with("http://") {
        start(url.as_ref())
    } else {
        Err(io::ErrorKind::InvalidInput.into())
    }
}

/// Opens a link with a token through a private file, since other users can read a process's arguments.
pub async fn open_privately(url: &str, data_dir: &std::path::Path) -> io::Result<()> {
    let folder = kgents_config::paths::private_temp_dir(data_dir);
    let mut page = tempfile::Builder::new()
        .suffix(".html")
        .tempfile_in(folder)?;
    write!(
        page,
        "<meta http-equiv=\"refresh\" content=\"0;url={}\">",
        url.replace('"', "%22").replace('&', "&amp;")
    )?;
    start(page.path().as_ref())?;
    tokio::time::sleep(OPEN_WAIT).await;
    Ok(())
}

fn start(page: &OsStr) -> io::Result<()> {
    let program = if cfg!(target_os = "macos") {
        "open"
    } else {
        "xdg-open"
    };
    let mut command = Command::new(program);
    command
        .arg(page)
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    command.spawn().map(drop)
}
