//! `troupemq completions`.

use std::io;
use std::process::ExitCode;

use clap::Args;
use clap_complete::Shell;

use super::{definition, write_line};

#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct CompletionsArgs {
    /// The shell to print the script for
    #[arg(value_name = "SHELL")]
    shell: Shell,
}

const EXAMPLES: &str = "\
Examples:
  source <(troupemq completions bash)
  troupemq completions zsh > /usr/local/share/zsh/site-functions/_troupemq
  troupemq completions fish > ~/.config/fish/completions/troupemq.fish";

pub(super) fn run(arguments: &CompletionsArgs) -> ExitCode {
    // clap_complete panics when a write fails, for example into a closed pipe, so it writes to
    // memory.
    let mut script = Vec::new();
    clap_complete::generate(arguments.shell, &mut definition(), "troupemq", &mut script);
    write_line(
        &mut io::stdout(),
        String::from_utf8_lossy(&script).trim_end(),
    );
    ExitCode::SUCCESS
}
