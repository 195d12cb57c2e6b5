//! `<webhooks>`.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::hmac::Key;
use reqwest::Url;
use reqwest::header::HeaderMap;
use troupemq_config::tls::ClientTls;
use troupemq_config::{CustomSection, Rule, Section, View};

use super::signature::{self, KEY_BYTES_MIN};
use crate::http_headers;
use crate::queue_settings::{self, QueueSettings};

const HOUR_MS: i64 = 3_600_000;
/// Headers that the sink sets.
const RESERVED_HEADERS: [&str; 3] = ["webhook-id", "webhook-timestamp", "webhook-signature"];

/// The `<webhooks>` section.
#[derive(Debug)]
pub struct WebhookSettings {
    /// The enabled ones.
    pub(super) webhooks: Vec<Arc<Webhook>>,
}

pub(super) struct Webhook {
    pub name: String,
    pub url: Url,
    pub filters: Vec<String>,
    pub keys: Vec<Key>,
    pub headers: HeaderMap,
    pub tls: ClientTls,
    pub timeout: Duration,
    pub batch_messages_max: usize,
    pub batch_bytes_max: usize,
    pub linger: Duration,
    pub retry_pause: (Duration, Duration),
    pub drop_statuses: Vec<u16>,
    pub queue: QueueSettings,
}

/// The URL and the headers may hold secrets.
impl fmt::Debug for Webhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Webhook")
            .field("name", &self.name)
            .field("filters", &self.filters)
            .finish_non_exhaustive()
    }
}

const EXAMPLE: &str = "\
<webhooks>
  <webhook>
    <name>client-events</name>
    <url>https://backend.example.com/mqtt</url>
    <topic>$client-events/#</topic>
    <secret>whsec_cmVwbGFjZS10aGlzLWV4YW1wbGUta2V5</secret>
  </webhook>
</webhooks>";

impl CustomSection for WebhookSettings {
    fn section() -> Section {
        let intro = "Sends messages to HTTP servers. Give all nodes the same settings. See [Webhooks](webhook.md).";
        let milliseconds =
            |path, min, description| Rule::number(path, min..=HOUR_MS, description).unit("ms");
        Section::new("webhooks", "Webhooks", intro)
            .rules([
                Rule::group("webhook", "One URL with its own queue.").repeated(),
                Rule::flag("webhook/enabled", true, "Runs the webhook."),
                Rule::word(
                    "webhook/name",
                    "Identifies the queue, so keep it when other settings change.",
                )
                .if_absent("required"),
                Rule::secret("webhook/url", "The `http` or `https` URL to POST to.")
                    .if_absent("required"),
                Rule::text("webhook/topic", "A topic filter.")
                    .repeated()
                    .if_absent("required"),
                Rule::secret(
                    "webhook/secret",
                    "The signing key: `whsec_` and at least 24 random bytes in base64. Each one adds a signature.",
                )
                .repeated()
                .if_absent("no signature"),
            ])
            .rules(http_headers::rules(
                "webhook/header",
                "A further request header, such as `Authorization`.",
            ))
            .rules([
                milliseconds("webhook/timeout-ms", 1, "The time allowed for one request.")
                    .default(15_000),
                Rule::number(
                    "webhook/batch/max-messages",
                    1..=100_000,
                    "The most messages in one request.",
                )
                .default(100),
                Rule::bytes(
                    "webhook/batch/max-bytes",
                    1,
                    "The most message bytes in one request. A larger message is sent alone.",
                )
                .default(512 * 1024),
                milliseconds(
                    "webhook/batch/linger-ms",
                    0,
                    "How long a message may wait for a full batch.",
                )
                .default(0),
                milliseconds(
                    "webhook/retry/initial-delay-ms",
                    1,
                    "The pause after a failed request. It doubles with each one.",
                )
                .default(500),
                milliseconds(
                    "webhook/retry/max-delay-ms",
                    1,
                    "The longest pause, unless `Retry-After` asks for more.",
                )
                .default(10_000),
                Rule::text(
                    "webhook/drop-statuses",
                    "A message that alone gets one of these statuses is a dead letter at once. With `none`, refused messages stay queued.",
                )
                .format("statuses from 400 to 599, or `none`")
                .default("400 413 422"),
            ])
            .rules(QueueSettings::rules("webhook/queue"))
            .rules(ClientTls::rules("webhook/tls"))
            .examples(
                EXAMPLE,
                &["<webhooks><webhook><name>a</name><url>backend:80</url><topic>a</topic></webhook></webhooks>"],
            )
    }

    fn read(section: &View<'_>) -> Self {
        let mut webhooks: Vec<Arc<Webhook>> = Vec::new();
        for view in section
            .all("webhook")
            .iter()
            .filter(|view| view.flag("enabled"))
        {
            let Some(webhook) = read_webhook(view) else {
                continue;
            };
            if webhooks.iter().any(|other| other.name == webhook.name) {
                view.at("name").invalid("a name that no other webhook has");
            }
            webhooks.push(Arc::new(webhook));
        }
        Self { webhooks }
    }
}

/// Returns `None` after an error that leaves nothing to build.
fn read_webhook(webhook: &View<'_>) -> Option<Webhook> {
    for name in ["name", "url", "topic"]
        .into_iter()
        .filter(|name| !webhook.at(name).exists())
    {
        webhook.error(format!(
            "the element <{name}> is missing; each <webhook> needs <name>, <url> and <topic>"
        ));
    }
    let name = webhook.word("name");
    let url = read_url(&webhook.at("url"));
    let tls = ClientTls::read(&webhook.at("tls"));
    if tls.is_some() && url.as_ref().is_some_and(|url| url.scheme() != "https") {
        webhook
            .at("tls")
            .error(
                "has no effect, because <url> does not start with https://; change <url> or remove <tls>",
            );
    }
    let filter = |topic: &View<'_>| {
        let text = topic.content()?;
        if !queue_settings::is_filter(text) {
            topic.invalid(queue_settings::FILTERS);
        }
        Some(text.to_owned())
    };
    let key = |secret: &View<'_>| {
        let key = signature::key(secret.content().unwrap_or_default());
        if key.is_none() {
            secret.error(format!(
                "not a signing key; allowed: whsec_ and at least {KEY_BYTES_MIN} bytes in base64; make one with: echo whsec_$(openssl rand -base64 32)"
            ));
        }
        key
    };
    let milliseconds = |path| Duration::from_millis(webhook.get(path));
    let first_pause = milliseconds("retry/initial-delay-ms");
    Some(Webhook {
        filters: webhook.all("topic").iter().filter_map(filter).collect(),
        keys: webhook.all("secret").iter().filter_map(key).collect(),
        headers: http_headers::read(webhook, &RESERVED_HEADERS),
        tls: tls.unwrap_or_default(),
        timeout: milliseconds("timeout-ms"),
        batch_messages_max: webhook.get("batch/max-messages"),
        batch_bytes_max: usize::try_from(webhook.get::<u64>("batch/max-bytes"))
            .unwrap_or(usize::MAX),
        linger: milliseconds("batch/linger-ms"),
        retry_pause: (
            first_pause,
            first_pause.max(milliseconds("retry/max-delay-ms")),
        ),
        drop_statuses: read_statuses(webhook),
        queue: QueueSettings::read(&webhook.at("queue")),
        name: name?.to_owned(),
        url: url?,
    })
}

fn read_url(url: &View<'_>) -> Option<Url> {
    let problem = match Url::parse(url.content().unwrap_or_default()) {
        Ok(parsed) if matches!(parsed.scheme(), "http" | "https") => return Some(parsed),
        Ok(_) | Err(url::ParseError::RelativeUrlWithoutBase) => {
            "it must start with http:// or https://".to_owned()
        }
        Err(error) => error.to_string(),
    };
    if url.exists() {
        url.error(format!("not a webhook URL: {problem}"));
    }
    None
}

fn read_statuses(webhook: &View<'_>) -> Vec<u16> {
    let text: String = webhook.get("drop-statuses");
    let words = text
        .split(|c: char| c == ',' || c.is_whitespace())
        .filter(|word| !word.is_empty() && *word != "none");
    let statuses: Option<Vec<u16>> = words
        .map(|word| {
            word.parse()
                .ok()
                .filter(|status| (400..600).contains(status))
        })
        .collect();
    statuses.unwrap_or_else(|| {
        webhook
            .at("drop-statuses")
            .invalid("statuses from 400 to 599, separated by commas or spaces, or none");
        Vec::new()
    })
}

#[cfg(test)]
mod tests {
    use troupemq_config::Schema;

    use super::*;

    fn errors(inside: &str) -> String {
        let listener =
            "<tcp-listener><port>1883</port><bind-address>127.0.0.1</bind-address></tcp-listener>";
        let file = format!(
            "<hivemq><listeners>{listener}</listeners><webhooks><webhook>{inside}</webhook></webhooks></hivemq>"
        );
        match Schema::new()
            .with::<WebhookSettings>()
            .parse(file.as_bytes(), "c.xml", &|_| None)
        {
            Ok(config) => {
                assert!(
                    !format!(
                        "{}{:?}",
                        config.render(),
                        config.section::<WebhookSettings>()
                    )
                    .contains("hunter2")
                );
                String::new()
            }
            Err(failed) => failed.errors.iter().map(ToString::to_string).collect(),
        }
    }

    #[test]
    fn a_mistake_is_refused_without_showing_a_secret() {
        assert_eq!(Schema::new().with::<WebhookSettings>().mistakes(), [""; 0]);
        let valid = "<name>a</name><url>http://127.0.0.1/hunter2</url><topic>t/#</topic>";
        let with = |more: &str| format!("{valid}{more}");
        assert_eq!(
            errors(&with(
                "<topic>u</topic><header><name>Authorization</name><value>hunter2</value></header>"
            )),
            ""
        );
        for (inside, expected) in [
            (valid.replace("<name>a</name>", ""), "<name> is missing"),
            (valid.replace("http://", ""), "must start with http://"),
            (valid.replace("t/#", "t#"), "allowed: a topic filter"),
            (with("<secret>hunter2</secret>"), "not a signing key"),
            (with("<secret/>"), "not a signing key"),
            (
                with("<header><name>Webhook-Id</name><value>1</value></header>"),
                "a header name other than",
            ),
            (
                with("<header><name>A</name><value>hunter2\nB: c</value></header>"),
                "line break",
            ),
            (
                with("<drop-statuses>400, 200</drop-statuses>"),
                "statuses from 400 to 599",
            ),
            (with("<tls/>"), "has no effect"),
            (
                with(&format!("</webhook><webhook>{valid}")),
                "no other webhook has",
            ),
        ] {
            let found = errors(&inside);
            assert!(
                found.contains(expected) && !found.contains("hunter2"),
                "{inside}: {found}"
            );
        }
    }
}
