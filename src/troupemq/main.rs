//! The `troupemq` binary: parses the command line, starts the broker and stops it on a signal.

use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use troupemq::broker::{Broker, BrokerError, StartOptions, reachable};
use troupemq::cli::{self, EXIT_CONFIG, StartArgs};
use troupemq_cluster::clock::{aligned_deadline, sleep_until_aligned, start_tick};
use troupemq_config::Config;
use troupemq_http::Surface;
use troupemq_server::listener::open_files;
use troupemq_telemetry::logging;

#[cfg(not(troupemq_system_allocator))]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    cli::parse().run(start)
}

fn start(arguments: &StartArgs) -> ExitCode {
    let loaded = match &arguments.config {
        Some(file) => cli::sections::schema()
            .load(file, troupemq_config::process_env)
            .map(|config| (config, None)),
        None => cli::sections::schema().embedded_default_and_console(),
    };
    let (config, console) = match loaded {
        Ok(loaded) => loaded,
        Err(errors) => return cli::report_config_errors(&errors),
    };
    if let Err(error) = logging::init(&arguments.log) {
        return fail(&error.to_string());
    }
    for warning in &config.loaded.warnings {
        if warning.level == troupemq_config::Level::Error {
            tracing::error!("{warning}");
        } else {
            tracing::warn!("{warning}");
        }
    }
    troupemq_storage::access::restrict_new_files();
    if let Err(error) = open_files::raise_limit() {
        tracing::warn!(
            %error,
            "cannot raise the open file limit; make sure `ulimit -n` allows one file per client"
        );
    }
    actix_rt::System::new().block_on(run(Arc::new(config), console, arguments))
}

async fn run(config: Arc<Config>, console: Option<SocketAddr>, arguments: &StartArgs) -> ExitCode {
    let began = Instant::now();
    let [Ok(mut terminate), Ok(mut interrupt), Ok(mut hangup)] = [
        SignalKind::terminate(),
        SignalKind::interrupt(),
        SignalKind::hangup(),
    ]
    .map(signal) else {
        return fail("cannot install signal handlers");
    };
    let options = StartOptions {
        config: &config,
        file: arguments.config.as_deref(),
        data: &arguments.data,
        console,
    };
    let broker = match Broker::start(options).await {
        Ok(broker) => broker,
        Err(BrokerError::RestartNeeded(reason)) => restart(&reason, None),
        Err(error) => return fail(&error.to_string()),
    };
    let mut restart_reason = None;
    start_tick();
    let mut check_at = tokio::time::Instant::now();
    let mut ready = false;
    let mut is_signalled = false;
    let fast = CancellationToken::new();
    let mut stop_signal = async || {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    };
    let stop_quickly = || {
        tracing::warn!("received another stop signal; stopping quickly");
        fast.cancel();
    };
    let mut may_stop = Box::pin(broker.cluster().wait_for_majority());
    loop {
        tokio::select! {
            () = broker.ready(), if !ready => {
                ready = true;
                announce(&broker, &config, arguments.config.as_deref(), began);
            }
            () = stop_signal() => {
                if std::mem::replace(&mut is_signalled, true) {
                    stop_quickly();
                    break;
                }
            }
            () = &mut may_stop, if is_signalled => break,
            _ = hangup.recv() => broker.services().request_reload(),
            () = broker.left() => {
                tracing::info!("left the cluster");
                break;
            }
            () = sleep_until_aligned(check_at) => {
                check_at = aligned_deadline(Duration::from_millis(500));
                if let Some(failure) = broker.failure() {
                    // A restart would forget the signal.
                    if broker.needs_restart() && is_signalled {
                        break;
                    } else if broker.needs_restart() && broker.is_serving() {
                        restart_reason = Some(failure);
                        break;
                    } else if broker.needs_restart() {
                        restart(&failure, broker.restart_variable());
                    }
                    // Dropping the broker could block on the disk.
                    exit_after(|| tracing::error!("stopping: {failure}"));
                }
                if let Some(misplaced) = broker.cluster().cluster_mismatch() {
                    drop(may_stop);
                    broker.stop(CancellationToken::new()).await;
                    return fail(&misplaced);
                }
            }
        }
    }
    drop(may_stop);
    tracing::info!("stopping");
    let stopping = broker.stop(fast.clone());
    tokio::pin!(stopping);
    loop {
        tokio::select! {
            () = &mut stopping => break,
            () = stop_signal() => stop_quickly(),
        }
    }
    if let Some(reason) = restart_reason.filter(|_| !fast.is_cancelled()) {
        restart(&reason, None);
    }
    tracing::info!("stopped");
    ExitCode::SUCCESS
}

/// Runs the program again in this process, so that a refill needs no supervisor. A stopped storage
/// may have threads that never end, and only a new program image is certain to release its files.
fn restart(reason: &str, variable: Option<(&str, String)>) -> ! {
    tracing::warn!("restarting: {reason}");
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    let error = std::env::current_exe().map_or_else(
        |error| error,
        |program| {
            std::process::Command::new(program)
                .arg0(name)
                .args(arguments)
                .envs(variable)
                .exec()
        },
    );
    exit_after(|| tracing::error!(%error, "cannot restart; start the node again"));
}

/// Makes a line with the remedy the last of the log, by keeping other threads from writing.
fn exit_after(log_remedy: impl FnOnce()) -> ! {
    // The lock is reentrant.
    let _stderr = std::io::stderr().lock();
    log_remedy();
    std::process::exit(1);
}

#[expect(
    clippy::print_stdout,
    reason = "the start banner is for the terminal, not the log"
)]
fn announce(broker: &Broker, config: &Config, file: Option<&Path>, began: Instant) {
    let status = broker.cluster().status();
    let ms = began.elapsed().as_millis();
    println!(
        "TroupeMQ {} · node {} · started in {ms}ms",
        env!("CARGO_PKG_VERSION"),
        status.node_name
    );
    let source = match file {
        Some(file) => file.display().to_string(),
        None => "built-in, no logins (--config selects a file)".to_owned(),
    };
    println!("  {:<20} {}", "Configuration", logging::escaped(&source));
    for listener in broker.listeners() {
        println!("  {:<20} {}", listener.kind, listener.address);
    }
    for http in broker.http() {
        let (what, path) = match &http.surface {
            Surface::All => ("Status and metrics", "/"),
            Surface::Health => ("Health", "/api/v1/health/"),
            Surface::Metrics { path } => ("Metrics", path.as_str()),
        };
        println!("  {what:<20} http://{}{path}", reachable(http.local_addr));
    }
    for (what, address) in broker.services().endpoints() {
        println!("  {what:<20} {address}");
    }
    if let Some(listener) = broker
        .listeners()
        .iter()
        .find(|listener| listener.kind == "TCP Listener")
    {
        let address = reachable(listener.address);
        let user = if config.has_authenticator() {
            " -u NAME -P PASSWORD"
        } else {
            ""
        };
        let topic = if config.has_authenticator() {
            "TOPIC"
        } else if config.loaded.settings.addons.lifecycle.enabled {
            "$client-events/#"
        } else {
            "#"
        };
        println!(
            "Try: mosquitto_sub -h {} -p {}{user} -V 5 -t '{topic}' -v",
            address.ip(),
            address.port()
        );
    }
}

#[expect(clippy::print_stderr, reason = "logging may not be set up yet")]
fn fail(message: &str) -> ExitCode {
    eprintln!("troupemq: {}", logging::escaped(message));
    ExitCode::from(EXIT_CONFIG)
}
