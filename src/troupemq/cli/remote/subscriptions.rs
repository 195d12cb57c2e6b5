//! `troupemq subscriptions` and `troupemq shared`.

use clap::{Args, Subcommand};

use super::Error;
use super::api::{CommonArgs, page_size, parse, segment};
use super::client::{qos, state};
use super::output::{self, or_dash, table};
use super::queue::{Peek, Removal};
use troupemq_admin::rest::model::{ClientSubscription, SharedMember, SharedSubscription};

const SHARED: &str = "mqtt/shared-subscriptions";
const SHARED_TITLES: [&str; 4] = ["SUBSCRIPTION", ">CONNECTED", ">QUEUED", ">SIZE"];

#[derive(Debug, Args)]
#[command(after_long_help = SUBSCRIPTIONS_EXAMPLES)]
pub struct SubscriptionsArgs {
    /// Only subscriptions that match at least one topic of this filter
    #[arg(value_name = "FILTER")]
    filter: Option<String>,
    /// Stop after this many subscriptions
    #[arg(long, value_name = "NUMBER")]
    limit: Option<usize>,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Args)]
#[command(after_long_help = SHARED_EXAMPLES)]
pub struct SharedArgs {
    #[command(flatten)]
    common: CommonArgs,

    #[command(subcommand)]
    command: SharedCommand,
}

#[derive(Debug, Subcommand)]
enum SharedCommand {
    /// List the shared subscriptions with their members and queues
    List,
    /// Show the members of a shared subscription
    Show {
        /// $share/NAME/FILTER
        #[arg(value_name = "ID")]
        id: String,
    },
    /// Show the queued messages, which stay in the queue
    Peek {
        /// $share/NAME/FILTER
        #[arg(value_name = "ID")]
        id: String,
        #[command(flatten)]
        peek: Peek,
    },
    /// Delete the queued messages, except those that a member has been sent
    Purge {
        /// $share/NAME/FILTER
        #[arg(value_name = "ID")]
        id: String,
        #[command(flatten)]
        removal: Removal,
    },
}

const SUBSCRIPTIONS_EXAMPLES: &str = "\
Examples:
  troupemq subscriptions 'plant/#'
  troupemq subscriptions plant/7/command --json

Exit status: 0 success, 1 refused or no response, 2 usage error.";

const SHARED_EXAMPLES: &str = "\
Examples:
  troupemq shared list
  troupemq shared peek '$share/workers/jobs/#' --limit 5

Exit status: 0 success, 1 refused or no response, 2 usage error.";

pub(super) fn search(arguments: &SubscriptionsArgs) -> Result<(), Error> {
    let (api, json) = arguments.common.connect()?;
    let query = [
        ("filter", arguments.filter.clone().unwrap_or_default()),
        page_size(arguments.limit),
    ];
    let found = api.list("mqtt/subscriptions", &query, arguments.limit)?;
    let row = |it: ClientSubscription| {
        [
            it.client_id,
            state(it.connected),
            qos(it.subscription.qos),
            output::name(&it.subscription.topic_filter),
        ]
    };
    output::print_list(
        json,
        &found,
        ["CLIENT", "STATE", "QOS", "FILTER"],
        row,
        "no subscriptions",
    )
}

pub(super) fn shared(arguments: &SharedArgs) -> Result<(), Error> {
    let (api, json) = arguments.common.connect()?;
    let path = |id: &str, part: &str| segment(id).map(|id| format!("{SHARED}/{id}{part}"));
    match &arguments.command {
        SharedCommand::List => {
            let found = api.list(SHARED, &[page_size(None)], None)?;
            output::print_list(
                json,
                &found,
                SHARED_TITLES,
                shared_row,
                "no shared subscriptions",
            )
        }
        SharedCommand::Show { id } => {
            let answer = api.get(&path(id, "")?)?;
            output::print(json, &answer, || {
                let mut shared: SharedSubscription = parse(&answer["sharedSubscription"])?;
                let row = |it: SharedMember| {
                    [
                        it.client_id,
                        state(it.node.is_some()),
                        or_dash(it.node),
                        qos(it.qos),
                    ]
                };
                let members = shared.members.take().into_iter().flatten().map(row);
                let members = table(["MEMBER", "STATE", "NODE", "QOS"], members, "no members");
                Ok(format!(
                    "{}\n\n{members}",
                    table(SHARED_TITLES, [shared_row(shared)], "")
                ))
            })
        }
        SharedCommand::Peek { id, peek } => peek.run(&api, &path(id, "/queue")?, json),
        SharedCommand::Purge { id, removal } => removal.purge(&api, &path(id, "/queue")?, json),
    }
}

fn shared_row(it: SharedSubscription) -> [String; 4] {
    let connected = format!("{} of {}", it.connected_count, it.member_count);
    [
        it.id,
        connected,
        it.message_queue_size.to_string(),
        output::bytes(it.queued_bytes),
    ]
}
