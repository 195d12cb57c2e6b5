//! The PostgreSQL sink against a paho subscriber that writes batches with psycopg.
//!
//! Each drains the same backlog from a new node into the same table of one server, in transactions
//! of up to 10,000 rows. The writers alternate, and the report has their medians.
//!
//! - `TROUPEMQ_BENCH_ROUNDS`, `TROUPEMQ_BENCH_MESSAGES`: the number and size of the measurements
//! - `TROUPEMQ_POSTGRESQL_BIN`: the folder with `initdb`, `postgres` and `psql`
//! - `TROUPEMQ_PYTHON`: a Python with paho and psycopg
//!
//! `common/environment.rs` lists the other variables.

mod server;

use self::server::Server;
use crate::common::Failure;
use crate::common::blocking_client::Client;
use crate::common::environment::{self, Program, pick};
use crate::common::nodes::{Shape, Trio};
use crate::common::report::Report;
use crate::common::rounds::{alternate, median};
use crate::common::sinks::{self, PAYLOAD};
use crate::common::suite::{Scene, Suite};

const RATIO_MIN: f64 = 5.0;
const REFUSED_EVERY: usize = 100;
const REFUSED: &[u8] = br#"{"sensor":"line-7/press-3","temperature":21.5,"pressure":1013.2,"unit":"hPa","status":"invalid"}"#;
/// Two batches, so that the subscriber receives one while it writes the other.
const WINDOW: u16 = 20_000;
/// The sink's default table. The sink cannot log in until its queue is full.
const RESET: &str = "ALTER ROLE sink NOLOGIN; DROP TABLE IF EXISTS readings, troupemq_dead_letters, troupemq_positions; \
    CREATE TABLE readings (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, received_at timestamptz NOT NULL, \
    topic text NOT NULL, qos smallint NOT NULL, retain boolean NOT NULL, payload bytea NOT NULL, payload_json jsonb, \
    properties jsonb)";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Writer {
    Sink,
    /// A constraint refuses some of the messages.
    SinkWithRefusals,
    /// It writes with this statement.
    Subscriber(&'static str),
}

pub(crate) const SUITE: Suite = Suite {
    scenes: &[Scene::new(
        "sink",
        "its rate against paho with psycopg",
        |run| compare(run.program, run.report),
    )],
    feature: Some("postgresql"),
    ..Suite::new("postgresql", "the PostgreSQL sink")
};

fn compare(program: &Program, report: &mut Report) -> Result<(), Failure> {
    let rounds = environment::number("TROUPEMQ_BENCH_ROUNDS", pick(3, 1))?;
    let messages = environment::number("TROUPEMQ_BENCH_MESSAGES", pick(300_000, 40_000))?;
    let server = Server::start()?;
    server.sql("CREATE ROLE sink SUPERUSER")?;
    let version = server.sql("SHOW server_version")?;
    println!("PostgreSQL {version}, {messages} messages, {rounds} round(s)");

    let writers = [
        Writer::Sink,
        Writer::Subscriber("INSERT"),
        Writer::Subscriber("COPY"),
        Writer::SinkWithRefusals,
    ];
    let rates = alternate(rounds, writers, |writer| {
        let rate = measure(program, &server, writer, messages)?;
        eprintln!("      {writer:?}: {rate:.0} messages/s");
        Ok(rate)
    })?;
    let [sink, insert, copy, with_refusals] = rates.map(|rates| median(&rates));
    report.add("sink", program.name, format!("{sink:.0} messages/s"), None);
    report.add(
        "subscriber with INSERT",
        "psycopg",
        format!("{insert:.0} messages/s"),
        None,
    );
    report.add(
        "subscriber with COPY",
        "psycopg",
        format!("{copy:.0} messages/s"),
        None,
    );
    let goal = (format!("at least {RATIO_MIN}"), sink >= RATIO_MIN * insert);
    report.add(
        "sink / subscriber with INSERT",
        program.name,
        format!("{:.1}", sink / insert),
        Some(goal),
    );
    report.add(
        "sink / subscriber with COPY",
        program.name,
        format!("{:.1}", sink / copy),
        None,
    );
    let value = format!(
        "{with_refusals:.0} messages/s: {:.0} % of its rate",
        100.0 * with_refusals / sink
    );
    report.add(
        &format!("sink, with one message in {REFUSED_EVERY} refused by a constraint"),
        program.name,
        value,
        None,
    );
    Ok(())
}

/// Returns the messages per second, after checking the number of rows.
fn measure(
    program: &Program,
    server: &Server,
    writer: Writer,
    messages: usize,
) -> Result<f64, Failure> {
    let is_sink = !matches!(writer, Writer::Subscriber(_));
    let has_refusals = writer == Writer::SinkWithRefusals;
    server.sql(RESET)?;
    if has_refusals {
        server.sql("ALTER TABLE readings ADD CHECK (position('invalid'::bytea IN payload) = 0)")?;
    }
    server.sql("CHECKPOINT")?;
    let queue = format!("<queue><max-messages>{messages}</max-messages></queue>");
    let sink = format!(
        "<sink><name>readings</name><topic>readings</topic><table>readings</table>{queue}</sink>"
    );
    let more = if is_sink {
        format!(
            "<postgresql><url>{}</url>{sink}</postgresql>",
            server.url("sink")
        )
    } else {
        String::new()
    };
    let shape = Shape {
        nodes: 1,
        queue_max: messages,
        in_flight_max: Some(WINDOW),
        more: &more,
        ..Shape::default()
    };
    let trio = Trio::start_as(program, &shape)?;
    let node = trio.nodes[0].mqtt;
    if !is_sink {
        let mut subscriber = Client::connect(node, "subscriber", true);
        subscriber.subscribe("readings");
        subscriber.disconnect();
    }
    let mut publisher = Client::connect(node, "publisher", false);
    for number in 0..messages {
        publisher.publish(
            "readings",
            if has_refusals && number % REFUSED_EVERY == 0 {
                REFUSED
            } else {
                PAYLOAD
            },
        );
    }
    publisher.await_acknowledgements();

    let refused = if has_refusals {
        messages.div_ceil(REFUSED_EVERY)
    } else {
        0
    };
    let rate = if let Writer::Subscriber(statement) = writer {
        let arguments = [
            &server.url("postgres"),
            &node.port().to_string(),
            "subscriber",
            &messages.to_string(),
            statement,
        ];
        sinks::subscriber_rate("postgresql/rows.py", &arguments)?
    } else {
        server.sql("ALTER ROLE sink LOGIN")?;
        let rate = sinks::delivery_rate(&trio, messages - refused)?;
        check_count(server, "troupemq_dead_letters", refused)?;
        rate
    };
    check_count(server, "readings", messages - refused)?;
    check_count(server, "readings WHERE payload_json IS NULL", 0)?;
    Ok(rate)
}

fn check_count(server: &Server, rows: &str, expected: usize) -> Result<(), Failure> {
    let counted: usize = server
        .sql(&format!("SELECT count(*) FROM {rows}"))?
        .parse()?;
    if counted == expected {
        Ok(())
    } else {
        Err(format!("{rows}: {counted} rows instead of {expected}").into())
    }
}
