//! The commands that use the REST API.

use std::process::ExitCode;

use clap::Subcommand;

#[derive(Debug, Subcommand)]
#[non_exhaustive]
pub enum RemoteCommand {}

impl RemoteCommand {
    pub fn run(self) -> ExitCode {
        match self {}
    }
}
