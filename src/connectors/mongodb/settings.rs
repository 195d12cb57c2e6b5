//! `<mongodb>`. The element names are the configuration keys of RESTHeart's MQTT module.

use std::time::Duration;

use troupemq_config::settings::Secret;
use troupemq_config::{CustomSection, Rule, Section, View};

use crate::queue_settings::{self, QueueSettings};

/// The error of a build without the feature `mongodb`.
pub const NOT_BUILT: &str = "this build of TroupeMQ has no MongoDB sink; use a build with the Cargo feature `mongodb`, which is a \
                             default feature";
const LOCAL_URI: &str = "mongodb://127.0.0.1:27017";
const DATABASE_BYTES_MAX: usize = 63;
/// Limit on `database.collection`.
const NAMESPACE_BYTES_MAX: usize = 255;
const HOUR_MS: i64 = 3_600_000;

/// The `<mongodb>` section.
#[derive(Debug, Clone, PartialEq)]
pub struct MongoSettings {
    pub enabled: bool,
    pub uri: Secret,
    /// One for each distinct collection of the `<mongo-sink>` entries.
    pub targets: Vec<Target>,
    /// The payload field that gives `_id`. `None` for the strategy `auto`.
    pub id_field: Option<String>,
    pub dead_letter_collection: String,
    pub buffer: BufferSettings,
    pub drain: DrainSettings,
    pub queue: QueueSettings,
}

/// A collection, and the topic filters of the messages that it gets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    pub database: String,
    pub collection: String,
    pub filters: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BufferSettings {
    pub strategy: BufferStrategy,
    pub capacity: u32,
    pub max_bytes: u64,
    /// `None` waits without a limit.
    pub max_wait: Option<Duration>,
}

/// What happens to a message while the buffer is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BufferStrategy {
    BlockingQueue,
    RingBuffer,
    DropIncoming,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DrainSettings {
    pub batch_size: u32,
    pub flush_interval: Duration,
    pub max_retries: u32,
    pub retry_delay: Duration,
}

/// The value says whether `_id` comes from the payload.
const ID_STRATEGIES: &[(&str, bool); 2] = &[("auto", false), ("payload-field", true)];
const BUFFER_STRATEGIES: &[(&str, BufferStrategy); 3] = &[
    ("blocking-queue", BufferStrategy::BlockingQueue),
    ("ring-buffer", BufferStrategy::RingBuffer),
    ("drop-incoming", BufferStrategy::DropIncoming),
];

const EXAMPLE: &str = "\
<mongodb>
  <uri>mongodb://127.0.0.1:27017</uri>
  <mongo-sink><topic>sensors/#</topic><database>iot</database><collection>readings</collection></mongo-sink>
</mongodb>";

impl CustomSection for MongoSettings {
    fn section() -> Section {
        let intro = "Stores messages as documents. Give all nodes the same settings. See [MongoDB sink](mongodb.md).";
        let milliseconds =
            |path, description| Rule::number(path, 0..=HOUR_MS, description).unit("ms");
        Section::new("mongodb", "MongoDB sink", intro)
            .rules([
                Rule::flag("enabled", true, "Runs the sink, if the section is present."),
                Rule::secret(
                    "uri",
                    "The connection string, with credentials and TLS options.",
                )
                .if_absent(format!("`{LOCAL_URI}`")),
                Rule::group(
                    "mongo-sink",
                    "Stores the messages of one topic filter in one collection.",
                )
                .repeated(),
                Rule::text("mongo-sink/topic", "The topic filter.").if_absent("required"),
                Rule::text("mongo-sink/database", "The database.").if_absent("required"),
                Rule::text("mongo-sink/collection", "The collection.").if_absent("required"),
                Rule::choice(
                    "id-strategy",
                    ID_STRATEGIES,
                    "The source of `_id`: the delivery id, or a field of a JSON payload.",
                ),
                Rule::text(
                    "id-field",
                    "The top-level payload field for `payload-field`.",
                )
                .default("messageId"),
                Rule::text(
                    "dead-letter-collection",
                    "The collection for refused documents, in the database that refused them.",
                )
                .default("mqtt-dead-letter"),
                Rule::choice(
                    "buffer/strategy",
                    BUFFER_STRATEGIES,
                    "With a full buffer: further messages wait in the queue, the oldest is dropped, or the new one is dropped.",
                ),
                Rule::number(
                    "buffer/capacity",
                    1..=i64::from(i32::MAX),
                    "The size of the buffer.",
                )
                .default(10_000)
                .unit("messages"),
                Rule::bytes("buffer/max-bytes", 1, "The size of the buffer.")
                    .default(64 * 1024 * 1024),
                Rule::number(
                    "buffer/max-wait-ms",
                    0..=i64::MAX,
                    "How long `blocking-queue` lets a message wait for the buffer. 0 is no limit.",
                )
                .default(0)
                .clamped(|value| value.max(0))
                .unit("ms"),
                Rule::number(
                    "drain/batch-size",
                    1..=100_000,
                    "The most messages in one write.",
                )
                .default(200),
                milliseconds(
                    "drain/flush-interval-ms",
                    "How long a message may wait for a full batch.",
                )
                .default(500),
                Rule::number(
                    "drain/max-retries",
                    0..=1_000,
                    "Further attempts for a refused document, before it becomes a dead letter.",
                )
                .default(3),
                milliseconds(
                    "drain/retry-delay-ms",
                    "The first pause between attempts. It doubles with each one.",
                )
                .default(1_000),
                milliseconds(
                    "drain/shutdown-timeout-ms",
                    "Has no effect, because unwritten messages stay queued through a stop.",
                )
                .default(5_000),
            ])
            .rules(QueueSettings::rules("queue"))
            .examples(
                EXAMPLE,
                &["<mongodb><mongo-sink><topic>a/#</topic><database>iot</database></mongo-sink></mongodb>"],
            )
    }

    fn read(mongodb: &View<'_>) -> Self {
        let enabled = mongodb.flag("enabled");
        if enabled && !cfg!(feature = "mongodb") {
            mongodb.error(format!("{NOT_BUILT}, or remove <mongodb>"));
        }
        let dead_letter_collection: String = mongodb.get("dead-letter-collection");
        let targets = read_targets(mongodb, &dead_letter_collection);
        let longest_database = targets
            .iter()
            .map(|target| target.database.len())
            .max()
            .unwrap_or(0);
        if !is_collection(&dead_letter_collection, longest_database) {
            mongodb
                .at("dead-letter-collection")
                .invalid(COLLECTION_NAMES);
        }
        let has_payload_id = mongodb.choice("id-strategy", ID_STRATEGIES);
        if !has_payload_id && mongodb.at("id-field").exists() {
            mongodb
                .at("id-field")
                .warning(
                    "has no effect with the strategy auto; set <id-strategy> to payload-field, or remove it",
                );
        }
        let milliseconds = |path| Duration::from_millis(mongodb.get(path));
        Self {
            enabled,
            uri: read_uri(mongodb),
            targets,
            id_field: has_payload_id.then(|| mongodb.get("id-field")),
            dead_letter_collection,
            buffer: BufferSettings {
                strategy: mongodb.choice("buffer/strategy", BUFFER_STRATEGIES),
                capacity: mongodb.get("buffer/capacity"),
                max_bytes: mongodb.get("buffer/max-bytes"),
                max_wait: Some(milliseconds("buffer/max-wait-ms")).filter(|wait| !wait.is_zero()),
            },
            drain: DrainSettings {
                batch_size: mongodb.get("drain/batch-size"),
                flush_interval: milliseconds("drain/flush-interval-ms"),
                max_retries: mongodb.get("drain/max-retries"),
                retry_delay: milliseconds("drain/retry-delay-ms"),
            },
            queue: QueueSettings::read(&mongodb.at("queue")),
        }
    }
}

fn read_uri(mongodb: &View<'_>) -> Secret {
    let Some(uri) = mongodb.secret("uri") else {
        if mongodb.at("uri").exists() && mongodb.flag("enabled") {
            mongodb.at("uri").error(format!(
                "the connection string is empty; write one such as {LOCAL_URI}"
            ));
        }
        return Secret::new(LOCAL_URI);
    };
    #[cfg(feature = "mongodb")]
    if let Err(problem) = super::uri::check(uri.expose()) {
        mongodb
            .at("uri")
            .error(format!("not a MongoDB connection string: {problem}"));
    } else if mongodb.flag("enabled")
        && let Err(problem) = super::uri::check_usable(uri.expose())
    {
        mongodb
            .at("uri")
            .non_fatal_error(&format!("the sink cannot connect: {problem}"));
    } else if let Some(files) =
        super::uri::tls_files(uri.expose()).filter(|_| mongodb.flag("enabled"))
    {
        files.announce_expiry(&mongodb.at("uri"));
    }
    uri
}

const COLLECTION_NAMES: &str = "a name without $ that does not start with a dot or \"system.\", of up to 255 bytes with the database";

fn read_targets(mongodb: &View<'_>, dead_letter_collection: &str) -> Vec<Target> {
    let mut targets: Vec<Target> = Vec::new();
    for (entry, number) in mongodb.all("mongo-sink").iter().zip(1..) {
        // An empty element is an empty list.
        if !entry.has_children() {
            continue;
        }
        let value = |name: &str, is_valid: &dyn Fn(&str) -> bool, allowed: &str| {
            let element = entry.at(name);
            if !element.exists() {
                entry.error(format!(
                    "entry {number} has no <{name}>; each <mongo-sink> needs <topic>, <database> and <collection>"
                ));
            }
            let text = element.content()?;
            if !is_valid(text) {
                element.error(format!(
                    "found {} in entry {number}; allowed: {allowed}; correct the value",
                    element.quote(text)
                ));
                return None;
            }
            Some(text.to_owned())
        };
        let topic = value("topic", &queue_settings::is_filter, queue_settings::FILTERS);
        let database = value(
            "database",
            &is_database,
            "a name of up to 63 bytes without spaces and without / \\ . \" $",
        );
        let database_bytes = database.as_ref().map_or(0, String::len);
        let collection = value(
            "collection",
            &|name| is_collection(name, database_bytes),
            COLLECTION_NAMES,
        );
        let (Some(topic), Some(database), Some(collection)) = (topic, database, collection) else {
            continue;
        };
        if collection == dead_letter_collection {
            entry.at("collection").error(format!(
                "entry {number} names the dead-letter collection; choose another collection"
            ));
        }
        match targets
            .iter_mut()
            .find(|target| target.database == database && target.collection == collection)
        {
            Some(target) => target.filters.push(topic),
            None => targets.push(Target {
                database,
                collection,
                filters: vec![topic],
            }),
        }
    }
    targets
}

fn is_database(name: &str) -> bool {
    name.len() <= DATABASE_BYTES_MAX
        && !name.contains(|c: char| c.is_control() || "/\\. \"$".contains(c))
}

fn is_collection(name: &str, database_bytes: usize) -> bool {
    database_bytes + 1 + name.len() <= NAMESPACE_BYTES_MAX
        && !name.contains(|c: char| c.is_control() || c == '$')
        && !name.starts_with('.')
        && !name.starts_with("system.")
}

#[cfg(test)]
#[path = "settings_test.rs"]
mod tests;
