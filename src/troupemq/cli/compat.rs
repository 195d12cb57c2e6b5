//! Released functions that the program no longer calls.

use std::process::ExitCode;

use super::cluster::{ClusterCommand, run_with_details};
use crate::admin::protocol::WithDetails;
use crate::admin::{self, Answer};

/// Like [`super::cluster::run`], with another way to reach the node. `call` gets a function for
/// progress lines.
pub fn run_with(
    chosen: ClusterCommand,
    call: impl FnOnce(admin::Command, &mut dyn FnMut(&str)) -> Result<Answer, String>,
) -> ExitCode {
    run_with_details(chosen, |command, progress| {
        call(command, progress).map(WithDetails::from)
    })
}
