//! `lab proxy` and `lab toxic`.

use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use super::{say, stop_signal};
use crate::net::tls::{self, TlsArgs};
use crate::net::{Endpoint, within_timeout};
use crate::proxy::trace::Writer;
use crate::proxy::{Proxy, Toxic, control};
use crate::recording::Record;
use crate::text::printable;

const TOXIC_HELP: &str = "\
A toxic is [up:|down:|both:]ACTION[,OPTION]... where up is from the client to the broker.

Actions: drop_pingreq, drop_pingresp, drop_<type>, drop, delay=TIME, bandwidth=BYTES (per second),
         blackhole, reset, duplicate, disconnect[=CODE]
Options: type=publish+puback, client=ID (* matches any text), probability=0.5, count=N,
         after=TIME, for=TIME, every=TIME, jitter=TIME (with delay)

While the proxy runs, type `add TOXIC`, `remove NUMBER`, `clear` or `list`, or use `lab toxic`.";

#[derive(Debug, Clone, clap::Args)]
#[command(after_help = TOXIC_HELP)]
pub(super) struct ProxyArgs {
    /// Address for clients. WebSocket is detected; tls:// and wss:// terminate TLS
    #[arg(long, value_name = "HOST:PORT")]
    listen: Endpoint,
    /// The broker, optionally with tcp://, tls://, ws:// or wss://
    #[arg(long, value_name = "HOST:PORT")]
    upstream: Endpoint,
    /// A fault, such as up:drop_pingreq; can be repeated
    #[arg(long, value_name = "TOXIC")]
    toxic: Vec<Toxic>,
    /// Seed for probability and jitter
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Save the events of both legs for `lab analyze`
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

#[derive(Debug, Clone, clap::Args)]
#[command(after_help = TOXIC_HELP)]
pub(super) struct ToxicArgs {
    /// The proxy's --control address
    #[arg(long, value_name = "IP:PORT")]
    control: SocketAddr,
    #[arg(value_parser = ["add", "remove", "clear", "list"])]
    command: String,
    /// The toxic to add, or the number or text of the toxic to remove
    toxic: Option<String>,
}

pub(super) async fn run(args: &ProxyArgs) -> Result<ExitCode, String> {
    let stop = stop_signal()?;
    let dialer = args.tls.dialer(&args.upstream)?;
    let acceptor =
        args.listen_cert.as_deref().zip(args.listen_key.as_deref()).map(|(cert, key)| tls::acceptor(cert, key)).transpose()?;
    if args.listen.tls && acceptor.is_none() {
        return Err("a TLS listener needs --listen-cert and --listen-key".to_owned());
    }
    if args.listen.authority() == args.upstream.authority() {
        return Err("--listen and --upstream are the same address".to_owned());
    }
    let control = match args.control {
        Some(address) if !address.ip().is_loopback() => {
            return Err("--control has no authentication, so it must be a loopback address".to_owned());
        }
        Some(address) => Some(listen(&address.to_string()).await?),
        None => None,
    };
    let (listener, address) = listen(&args.listen.authority()).await?;
    // If this fails, the trace reports each connection that the lower limit refuses.
    let maximum = getrlimit(Resource::Nofile).maximum;
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });

    let create = |path: &PathBuf| {
        std::fs::File::create(path)
            .and_then(Writer::recording)
            .map_err(|error| format!("cannot write {}: {error}", path.display()))
    };
    let recording = args.record.as_ref().map(create).transpose()?;
    let trace = (!args.quiet).then(Writer::trace);
    let [recorder, tracer] = [&recording, &trace].map(|output| output.as_ref().map(|(writer, _)| writer.clone()));
    let observer = Box::new(move |connection, event, notable| {
        let record = Record { connection, event };
        tracer.iter().filter(|_| notable).chain(&recorder).for_each(|writer| writer.write(record.clone()));
    });
    let mut proxy = Proxy::new(dialer, args.seed, observer);
    proxy.acceptor = acceptor;
    proxy.unwraps_websocket = args.listen.websocket.is_some() && args.upstream.has_scheme && args.upstream.websocket.is_none();
    let proxy = Arc::new(proxy);
    for toxic in &args.toxic {
        proxy.add(toxic.clone())?;
    }
    if let Some((listener, address)) = control {
        say(&format!("control on {address}"));
        tokio::spawn(control::serve(Arc::clone(&proxy), listener));
    }
    control::read_stdin(Arc::clone(&proxy));
    say(&format!("listening on {address}, forwarding to {}; times are UTC", args.upstream));
    tokio::select! {
        () = Arc::clone(&proxy).serve(listener) => {}
        () = stop => proxy.note("the proxy stopped".to_owned()),
    }
    let recorded = recording.map_or(Ok(()), |(writer, thread)| writer.finish(thread));
    // A closed pipe is no error of the trace.
    let _ = trace.map(|(writer, thread)| writer.finish(thread));
    recorded.map(|()| ExitCode::SUCCESS).map_err(|error| format!("the recording is incomplete: {error}"))
}

async fn listen(authority: &str) -> Result<(TcpListener, SocketAddr), String> {
    let bind = async {
        let address = tokio::net::lookup_host(authority).await?.min().ok_or(io::ErrorKind::AddrNotAvailable)?;
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        let address = socket.local_addr()?;
        io::Result::Ok((socket.listen(8192)?, address))
    };
    bind.await.map_err(|error| format!("cannot listen on {authority}: {error}"))
}

pub(super) async fn change(args: &ToxicArgs) -> Result<ExitCode, String> {
    let exchange = async {
        let mut stream = TcpStream::connect(args.control).await?;
        stream.write_all(format!("{} {}\n", args.command, args.toxic.as_deref().unwrap_or_default()).as_bytes()).await?;
        let mut reply = String::new();
        stream.take(2 * 1024 * 1024).read_to_string(&mut reply).await?;
        Ok(reply)
    };
    let reply = within_timeout(exchange)
        .await
        .map_err(|error| format!("cannot reach a proxy's --control at {}: {error}", args.control))?;
    if let Some(error) = reply.strip_prefix(control::ERROR_PREFIX) {
        return Err(error.trim_end().to_owned());
    }
    let _ = writeln!(io::stdout(), "{}", printable(reply.trim_end()));
    Ok(ExitCode::SUCCESS)
}
