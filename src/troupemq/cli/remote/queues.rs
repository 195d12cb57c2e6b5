//! `troupemq queues`.

use std::process::ExitCode;

use clap::Args;

use super::api::{Api, ApiArgs, parse};
use super::target::{DataDirectory, Target, url_or_data};
use super::{Error, exit_code, output};
use crate::admin::{self, listing};

#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES, mut_args = url_or_data)]
pub struct QueuesArgs {
    /// Data directory of a node running on this machine
    #[arg(long, value_name = "DIR", default_value = "./data")]
    pub(super) data: DataDirectory,

    /// Number of queues to show, fullest first; at most 1000
    #[arg(long, value_name = "NUMBER", default_value_t = 20)]
    top: usize,

    #[command(flatten)]
    pub(super) api: ApiArgs,

    /// With the REST API: print JSON instead of text
    #[arg(long, help_heading = "REST API")]
    json: bool,
}

const EXAMPLES: &str = "\
Examples:
  troupemq queues --data /var/lib/troupemq --top 5

Shows the length and limit of the queues in the whole cluster. Sessions appear by \
client ID, shared subscriptions as $share/name/filter. The percentage refers to the limit that a queue is nearest to.

Exit status: 0 success, 1 no response from the node, 2 usage error.";

pub fn run(arguments: &QueuesArgs) -> ExitCode {
    let &QueuesArgs { top, json, .. } = arguments;
    match Target::new(&arguments.data, &arguments.api).check_option("--json", json) {
        Err(error) => exit_code(Err(error)),
        Ok(Target::Socket(data)) => super::ban::query(data, admin::Command::Queues { top }),
        Ok(Target::Url(api) | Target::DefaultUrl(api)) => {
            exit_code(Api::connect(api).and_then(|api| queues(&api, top, json)))
        }
    }
}

fn queues(api: &Api, top: usize, json: bool) -> Result<(), Error> {
    let top = top.clamp(1, listing::QUEUES_MAX);
    let found = api.list("mqtt/queues", &[("limit", top.to_string())], Some(top))?;
    output::print(json, &found, || {
        Ok(listing::queues(&parse::<Vec<_>>(&found["items"])?))
    })
}
