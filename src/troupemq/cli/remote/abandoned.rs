//! `troupemq client abandoned`.

use clap::Args;
use reqwest::Method;

use super::api::{Api, LONG, parse};
use super::output::{self, or_dash, table, time};
use super::{Error, period};
use troupemq_admin::rest::model::{AbandonedSession, AbandonedSessions};

// No doc comment: clap would use it as the description of the command.
#[derive(Debug, Args)]
#[group(skip)]
pub(super) struct Abandoned {
    /// Only sessions that have been offline for this long, such as 12h or 30d
    #[arg(long, value_name = "PERIOD", value_parser = period::seconds)]
    offline_for: u32,
    /// Only ids that match this pattern as a whole; `*` is any text, and `?` is one character
    #[arg(long, value_name = "PATTERN")]
    client_id: Option<String>,
    /// Only sessions that have a subscription with exactly this filter
    #[arg(long, value_name = "FILTER")]
    subscription: Option<String>,
    /// Delete all these sessions with their queued messages; without it, the command is a dry run
    #[arg(long)]
    delete: bool,
    /// With --delete: spare the sessions that the dry run which printed this value did not count
    #[arg(long, value_name = "VALUE", requires = "delete")]
    up_to: Option<String>,
    /// Print this many sessions, and only count the others
    #[arg(
        long,
        value_name = "NUMBER",
        default_value_t = 100,
        value_parser = clap::value_parser!(u16).range(1..=2500)
    )]
    show: u16,
}

impl Abandoned {
    pub(super) fn run(&self, api: &Api, json: bool) -> Result<(), Error> {
        let request = api.request(
            if self.delete {
                Method::DELETE
            } else {
                Method::GET
            },
            "mqtt/abandoned-sessions",
        );
        let request = request.query(&[
            ("offlineSeconds", self.offline_for),
            ("limit", self.show.into()),
        ]);
        let answer = api.json(
            request
                .query(&[("clientId", &self.client_id), ("upTo", &self.up_to)])
                .query(&[("subscription", &self.subscription)])
                .timeout(LONG),
        )?;
        output::print(json, &answer, || {
            parse(&answer).map(|sessions| self.describe(sessions))
        })
    }

    fn describe(
        &self,
        AbandonedSessions {
            items,
            total,
            messages,
            reconnected,
            undated,
            up_to,
            ..
        }: AbandonedSessions,
    ) -> String {
        let unlisted = total.saturating_sub(items.len());
        let row = |it: AbandonedSession| {
            [
                it.client_id,
                or_dash(it.username),
                or_dash(it.disconnected_at.map(time)),
                it.message_queue_size.to_string(),
            ]
        };
        let mut lines = vec![table(
            ["CLIENT", "USER", "OFFLINE SINCE", ">QUEUED"],
            items.into_iter().map(row),
            "no abandoned sessions",
        )];
        if unlisted > 0 {
            lines.push(format!("and {unlisted} more"));
        }
        let found = format!(
            "{} with {}",
            counted(total, "session"),
            counted(messages, "queued message")
        );
        if total > 0 {
            lines.push(if self.delete {
                format!("\nDeleted {found}.")
            } else {
                format!("\nAdd --delete to delete {found}.\nAlso add --up-to {up_to} to spare the sessions that match only by then.")
            });
        }
        if reconnected > 0 {
            lines.push(format!(
                "Kept {} that reconnected meanwhile.",
                counted(reconnected, "session")
            ));
        }
        if undated > 0 {
            let sessions = counted(undated, "session");
            lines.push(format!(
                "Left out {sessions} whose time offline is unknown. --offline-for 0s selects all offline sessions."
            ));
        }
        lines.join("\n")
    }
}

fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
