//! `kgents ask` on a real terminal.

use std::path::PathBuf;
use std::process::Command;

use kgents_tests::process::run;
use kgents_tests::{Mesh, binary, until};

/// A private tmux server.
pub struct Terminal(PathBuf);

impl Terminal {
    /// Runs `kgents ask QUESTION` in a mesh, and again after each further line of input.
    pub fn asking(mesh: &Mesh, question: &str) -> Self {
        let terminal = Self(mesh.scratch().join("tmux"));
        let script = format!(
            "while :; do USER=tester {} --data {} ask '{question}'; echo \"exit $?\"; read _ || exit; done",
            binary().display(),
            mesh.data().display()
        );
        let session = [
            "new-session",
            "-d",
            "-x",
            "200",
            "-y",
            "50",
            "sh",
            "-c",
            &script,
        ];
        terminal.tmux(&session).unwrap();
        terminal
    }

    fn tmux(&self, args: &[&str]) -> Result<String, String> {
        run(Command::new("tmux")
            .args(["-u", "-f", "/dev/null", "-S"])
            .arg(&self.0)
            .args(args))
    }

    /// Waits until `prompt` is on the screen's last line, and then types a line.
    #[track_caller]
    pub fn answer(&self, prompt: &str, line: &str) {
        until(prompt, || {
            let screen = self.tmux(&["capture-pane", "-p"]).unwrap();
            screen
                .trim_end()
                .lines()
                .last()?
                .contains(prompt)
                .then_some(())
        });
        self.tmux(&["send-keys", line, "Enter"]).unwrap();
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{:?}", self.tmux(&["capture-pane", "-p"]));
        }
        let _ = self.tmux(&["kill-server"]);
    }
}
