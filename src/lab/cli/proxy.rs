//! `lab proxy`.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::net::{TcpListener, TcpSocket};
use troupemq_config::stdio;

use super::toxic::TOXIC_HELP;
use super::{say, stop_signal};
use crate::net::Endpoint;
use crate::net::tls::{self, TlsArgs};
use crate::proxy::trace::Writer;
use crate::proxy::{Proxy, Toxic, control};
use crate::recording::Record;

const TRACE_FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, clap::Args)]
#[command(after_help = TOXIC_HELP)]
pub(super) struct ProxyArgs {
    /// Address for clients, optionally with tls://, ws:// or wss://
    #[arg(long, value_name = "HOST:PORT")]
    listen: Endpoint,
    /// The broker, optionally with tls://, ws:// or wss://
    #[arg(long, value_name = "HOST:PORT")]
    upstream: Endpoint,
    /// A fault, such as up:drop_pingreq; can be repeated
    #[arg(long, value_name = "TOXIC")]
    toxic: Vec<Toxic>,
    /// Seed for probability and jitter
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Save the events of both legs for `lab analyze`. An existing file is replaced. With -, they
    /// replace the live trace on standard output
    #[arg(long, value_name = "FILE")]
    record: Option<PathBuf>,
    /// Loopback address on which `lab toxic` can change the toxics
    #[arg(long, value_name = "IP:PORT")]
    control: Option<SocketAddr>,
    /// Do not print the live trace
    #[arg(long, short)]
    quiet: bool,
    /// PEM file of the certificate that clients see; turns TLS on for the listener
    #[arg(long, value_name = "FILE", requires = "listen_key")]
    listen_cert: Option<PathBuf>,
    /// PEM file of that certificate's private key
    #[arg(long, value_name = "FILE", requires = "listen_cert")]
    listen_key: Option<PathBuf>,
    #[command(flatten)]
    tls: TlsArgs,
}

pub(super) async fn run(args: &ProxyArgs) -> Result<ExitCode, String> {
    let stop = stop_signal()?;
    let dialer = args.tls.dialer(&args.upstream)?;
    let acceptor = args
        .listen_cert
        .as_deref()
        .zip(args.listen_key.as_deref())
        .map(|(cert, key)| tls::acceptor(cert, key))
        .transpose()?;
    if args.listen.tls && acceptor.is_none() {
        return Err("a TLS listener needs --listen-cert and --listen-key".to_owned());
    }
    let control = match args.control {
        Some(address) if !address.ip().is_loopback() => {
            return Err(
                "--control has no authentication, so it must be a loopback address".to_owned(),
            );
        }
        Some(address) => Some(listen(&address.to_string()).await?),
        None => None,
    };
    let (listener, address) = listen(&args.listen.authority()).await?;
    if is_own_address(address, &args.upstream).await {
        return Err(format!(
            "--upstream {} is the proxy itself; give --listen another port",
            args.upstream
        ));
    }
    // If this fails, the trace reports each connection that the lower limit refuses.
    let maximum = getrlimit(Resource::Nofile).maximum;
    let _ = setrlimit(
        Resource::Nofile,
        Rlimit {
            current: maximum,
            maximum,
        },
    );

    let create = |path: &PathBuf| {
        stdio::create(path)
            .and_then(Writer::recording)
            .map_err(|error| format!("cannot write {}: {error}", path.display()))
    };
    let recording = args.record.as_ref().map(create).transpose()?;
    let is_quiet = args.quiet || args.record.as_deref().is_some_and(stdio::is_standard);
    let trace = (!is_quiet).then(Writer::trace);
    let [recorder, tracer] =
        [&recording, &trace].map(|output| output.as_ref().map(|(writer, _)| writer.clone()));
    let observer = Box::new(move |connection, event, notable| {
        let record = Record { connection, event };
        tracer
            .iter()
            .filter(|_| notable)
            .chain(&recorder)
            .for_each(|writer| writer.write(record.clone()));
    });
    let mut proxy = Proxy::new(dialer, args.seed, observer);
    proxy.acceptor = acceptor;
    proxy.unwraps_websocket = args.listen.websocket.is_some() && args.upstream.websocket.is_none();
    let proxy = Arc::new(proxy);
    for toxic in &args.toxic {
        proxy.add(toxic.clone())?;
    }
    if let Some((listener, address)) = control {
        say(&format!("control on {address}"));
        tokio::spawn(control::serve(Arc::clone(&proxy), listener));
    }
    control::read_stdin(Arc::clone(&proxy));
    say(&format!(
        "listening on {address}, forwarding to {}; times are UTC",
        args.upstream
    ));
    tokio::select! {
        () = Arc::clone(&proxy).serve(listener) => {}
        () = stop => proxy.note("the proxy stopped".to_owned()),
    }
    let recorded = recording.map_or(Ok(()), |(writer, thread)| writer.finish(thread));
    if let Some((writer, thread)) = trace {
        // A pipe that is closed or full must not keep the proxy from ending.
        let _ = tokio::time::timeout(
            TRACE_FLUSH_TIMEOUT,
            tokio::task::spawn_blocking(|| writer.finish(thread)),
        )
        .await;
    }
    recorded
        .map(|()| ExitCode::SUCCESS)
        .map_err(|error| format!("the recording is incomplete: {error}"))
}

/// A proxy that forwards to itself would open connections until it runs out of files.
async fn is_own_address(own: SocketAddr, upstream: &Endpoint) -> bool {
    let is_own = |address: SocketAddr| {
        // Only an address of this machine can be bound.
        let is_local = || std::net::UdpSocket::bind((address.ip(), 0)).is_ok();
        address.ip() == own.ip()
            || address.ip().is_unspecified()
            || own.ip().is_unspecified() && (own.is_ipv6() || address.is_ipv4()) && is_local()
    };
    own.port() == upstream.port
        && tokio::net::lookup_host(upstream.authority())
            .await
            .is_ok_and(|mut found| found.any(is_own))
}

async fn listen(authority: &str) -> Result<(TcpListener, SocketAddr), String> {
    let bind = async {
        let address = tokio::net::lookup_host(authority)
            .await?
            .min()
            .ok_or(io::ErrorKind::AddrNotAvailable)?;
        let socket = if address.is_ipv4() {
            TcpSocket::new_v4()
        } else {
            TcpSocket::new_v6()
        }?;
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        let address = socket.local_addr()?;
        io::Result::Ok((socket.listen(8192)?, address))
    };
    bind.await
        .map_err(|error| format!(
            "cannot listen on {authority}: {error}; choose a free port on an address of this machine"
        ))
}
