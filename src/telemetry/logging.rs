//! Sets up log output.

mod tail;

use std::io::IsTerminal;

use parking_lot::Mutex;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::util::SubscriberInitExt;

use crate::log_escape::EscapedFields;
pub use crate::log_escape::escaped;
use crate::log_targets::translate;
use tail::Output;
pub use tail::recent_lines;

/// Why log output could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum LoggingError {
    #[error("log filter `{filter}` is not valid")]
    Filter {
        filter: String,
        #[source]
        source: tracing_subscriber::filter::ParseError,
    },
    #[error("log output is already set up")]
    AlreadySet(#[source] tracing_subscriber::util::TryInitError),
}

/// The filter in effect, as it was given, and the function that replaces it.
static CURRENT: Mutex<Option<(String, Replace)>> = Mutex::new(None);

type Replace = Box<dyn Fn(EnvFilter) -> bool + Send>;

/// Sends log lines to standard error, coloured if it is a terminal. Call it once per process.
///
/// `filter` is a level such as `info`, or directives such as `info,troupemq::cluster=debug`.
pub fn init(filter: &str) -> Result<(), LoggingError> {
    // An error must quote the filter as it was given.
    parse(filter)?;
    let parsed = parse(&with_quiet_libraries(filter))?;
    let builder = tracing_subscriber::fmt()
        .fmt_fields(EscapedFields)
        // Reporting a failed write would panic, for example on a full disk or a closed terminal.
        .log_internal_errors(false)
        .with_env_filter(parsed)
        .with_writer(|| Output)
        .with_ansi(std::io::stderr().is_terminal())
        .with_filter_reloading();
    let handle = builder.reload_handle();
    builder
        .finish()
        .try_init()
        .map_err(LoggingError::AlreadySet)?;
    *CURRENT.lock() = Some((
        filter.to_owned(),
        Box::new(move |parsed| handle.reload(parsed).is_ok()),
    ));
    Ok(())
}

/// The filter in effect. `None` if [`init`] was not called.
pub fn filter() -> Option<String> {
    CURRENT.lock().as_ref().map(|(filter, _)| filter.clone())
}

/// Checks a filter for [`set_filter`]. Unlike `--log`, it does not read an unknown word as a
/// target, because a misspelled level would turn the log off.
pub fn check_filter(filter: &str) -> Result<(), String> {
    let is_level = |word: &str| !word.is_empty() && word.parse::<LevelFilter>().is_ok();
    match filter
        .split(',')
        .find(|directive| !directive.contains('=') && !is_level(directive))
    {
        Some(word) => Err(format!(
            "`{word}` is not a level; use off, error, warn, info, debug or trace, or `target=level`"
        )),
        None => parse(filter).map(drop).map_err(|error| error.to_string()),
    }
}

/// Replaces the filter until the process ends.
pub fn set_filter(filter: &str) -> Result<(), String> {
    check_filter(filter)?;
    let parsed = parse(&with_quiet_libraries(filter)).map_err(|error| error.to_string())?;
    let mut current = CURRENT.lock();
    let Some((text, replace)) = current.as_mut() else {
        return Err("this process sets up its own log output".to_owned());
    };
    if !replace(parsed) {
        return Err("the log output is closed".to_owned());
    }
    filter.clone_into(text);
    Ok(())
}

/// A bare level applies to the broker, and verbose libraries stay quieter unless the filter names
/// them.
fn with_quiet_libraries(filter: &str) -> String {
    let mut quieter = match filter {
        "info" => format!("{filter},{QUIET}"),
        "warn" => format!("{filter},{QUIET_RAFT}"),
        _ => filter.to_owned(),
    };
    let directives = || filter.split(',').map(str::trim);
    if directives().any(|directive| {
        directive
            .parse()
            .is_ok_and(|level: LevelFilter| level > LevelFilter::WARN)
    }) {
        for library in LOG_LIBRARIES {
            if !directives().any(|directive| directive.split('=').next() == Some(library)) {
                quieter.push_str(&format!(",{library}=warn"));
            }
        }
    }
    quieter
}

/// openraft warns about every failed call and refused vote, many times a second during a restart
/// and without naming the node or group. It also logs an error for a request to a group that has
/// shut down. The cluster crate logs unreachable peers, leader changes and failed groups itself.
const QUIET_RAFT: &str = "openraft=error,openraft::raft::raft_inner=off";
const QUIET: &str = "openraft=error,openraft::raft::raft_inner=off,actix_server=warn";
/// Libraries that log through the `log` crate. Below `warn` they report routine file operations and
/// the contents of frames and statements.
const LOG_LIBRARIES: [&str; 7] = [
    "fjall",
    "lsm_tree",
    "sfa",
    "mio",
    "tungstenite",
    "tokio_tungstenite",
    "tokio_postgres",
];

fn parse(filter: &str) -> Result<EnvFilter, LoggingError> {
    EnvFilter::builder()
        .parse(translate(filter))
        .map_err(|source| LoggingError::Filter {
            filter: filter.to_owned(),
            source,
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_are_levels_and_targets() {
        for filter in [
            "info",
            "warn,troupemq=debug",
            "troupemq::cluster=trace",
            "off",
            "",
        ] {
            assert!(parse(filter).is_ok(), "{filter}");
        }
    }

    #[test]
    fn the_storage_engine_logs_warnings_unless_the_filter_names_it_or_is_stricter() {
        let is_limited = |filter| {
            with_quiet_libraries(filter)
                .split(',')
                .any(|directive| directive == "fjall=warn")
        };
        assert!(
            ["info", "debug", "trace", "info,troupemq::cluster=debug"]
                .into_iter()
                .all(is_limited)
        );
        assert!(
            ![
                "warn",
                "error",
                "off",
                "",
                "troupemq=debug",
                "info,fjall=debug"
            ]
            .into_iter()
            .any(is_limited)
        );
    }

    #[test]
    fn a_filter_at_run_time_needs_known_levels() {
        assert!(
            ["debug", "WARN", "info,troupemq::cluster=debug"]
                .into_iter()
                .all(|filter| check_filter(filter).is_ok())
        );
        assert!(
            ["", "loud", "info,", "troupemq=loud"]
                .into_iter()
                .all(|filter| check_filter(filter).is_err())
        );
    }

    #[test]
    fn a_bad_filter_is_named() {
        let error = parse("troupemq=loud").map(|_| ()).unwrap_err();
        assert_eq!(error.to_string(), "log filter `troupemq=loud` is not valid");
    }
}
