//! Configures RabbitMQ nodes that run without a service manager, and apart from any other RabbitMQ
//! on the machine.

use std::fs::{self, File};
use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, iter};

use serde_json::{Value, json};

use super::{Login, NODES, NodePlan};
use crate::Failure;
use crate::common::measure::poll;
use crate::common::nodes::free_address;
use crate::common::process::Process;
use crate::common::slow_flush;

pub(crate) const SERVER: &str = "rabbitmq-server";
const MAJOR_VERSION_MIN: u32 = 4;
const EPMD_READY_WITHIN: Duration = Duration::from_secs(10);

/// Reads the version from the name of the server's Erlang application, because
/// `rabbitmqctl version` leaves an epmd running.
pub(crate) fn version(program: &Path) -> Result<String, Failure> {
    let plugins = installation(program)?.join("plugins");
    let entries =
        fs::read_dir(&plugins).map_err(|error| format!("{}: {error}", plugins.display()))?;
    let version = entries.flatten().find_map(|entry| {
        Some(
            entry
                .file_name()
                .to_str()?
                .strip_prefix("rabbit-")?
                .to_owned(),
        )
    });
    let version = version.ok_or_else(|| format!("no rabbit-VERSION in {}", plugins.display()))?;
    match version
        .split('.')
        .next()
        .and_then(|major| major.parse::<u32>().ok())
    {
        Some(MAJOR_VERSION_MIN..) => Ok(version),
        _ => Err(format!(
            "it is RabbitMQ {version}, and the comparison needs {MAJOR_VERSION_MIN} or later"
        )
        .into()),
    }
}

/// The directory with `sbin` and `plugins`.
fn installation(program: &Path) -> Result<PathBuf, Failure> {
    Ok(program
        .canonicalize()?
        .ancestors()
        .nth(2)
        .ok_or("it is not inside an installation of RabbitMQ")?
        .to_owned())
}

/// The Erlang port mapper of one cluster. Without it, the first node would start a daemon that
/// outlives the benchmark.
pub(super) struct Epmd {
    address: SocketAddr,
    /// The secret that the nodes share.
    cookie: u128,
    _process: Process,
}

impl Epmd {
    pub(super) fn start(program: &Path) -> Result<Self, Failure> {
        let address = free_address()?;
        let process = Process::start(
            erlang_command(Command::new("epmd"), program, address)?
                .stdin(Stdio::null())
                .stderr(Stdio::null()),
        )?;
        poll(
            "epmd listens",
            EPMD_READY_WITHIN,
            Duration::from_millis(10),
            || TcpStream::connect(address).is_ok(),
        )?;
        Ok(Self {
            address,
            cookie: rand::random(),
            _process: process,
        })
    }
}

/// Writes a node's configuration, and returns the command that starts it.
pub(super) fn configure(
    program: &Path,
    plan: &NodePlan<'_>,
    epmd: &Epmd,
) -> Result<Command, Failure> {
    let home = plan.home;
    let mut cookie = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(home.join(".erlang.cookie"))?;
    write!(cookie, "{:X}", epmd.cookie)?;
    let server = installation(program)?.join("sbin").join(SERVER);
    let mut command = erlang_command(
        slow_flush::command(&server, plan.slow_flush),
        program,
        epmd.address,
    )?;
    for (variable, name, text) in [
        (
            "RABBITMQ_CONFIG_FILE",
            "rabbitmq.conf",
            config(&listener(plan)?).as_str(),
        ),
        (
            "RABBITMQ_ENABLED_PLUGINS_FILE",
            "enabled_plugins",
            "[rabbitmq_mqtt].\n",
        ),
        // These two replace the files in /etc.
        ("RABBITMQ_ADVANCED_CONFIG_FILE", "advanced.config", "[].\n"),
        ("RABBITMQ_CONF_ENV_FILE", "rabbitmq-env.conf", ""),
    ] {
        fs::write(home.join(name), text)?;
        command.env(variable, home.join(name));
    }
    command
        .current_dir(home)
        .env("HOME", home)
        .env("RABBITMQ_NODENAME", node_name(plan.index))
        .env(
            "RABBITMQ_DIST_PORT",
            plan.cluster[plan.index].port().to_string(),
        )
        .env("RABBITMQ_MNESIA_BASE", home.join("data"))
        .env("RABBITMQ_LOG_BASE", home)
        // This also covers the short-lived Erlang nodes that RabbitMQ starts during its boot.
        .env("ERL_FLAGS", "-kernel inet_dist_use_interface {127,0,0,1}")
        // The script then replaces itself with the server, so that the right process is measured
        // and killed.
        .env("RUNNING_UNDER_SYSTEMD", "true");
    Ok(command)
}

/// A command that inherits no settings. It looks for Erlang beside `program` first, where conda
/// installs it.
fn erlang_command(
    mut command: Command,
    program: &Path,
    epmd: SocketAddr,
) -> Result<Command, Failure> {
    let inherited = env::var_os("PATH").unwrap_or_default();
    let path = env::join_paths(
        iter::once(program.with_file_name("")).chain(env::split_paths(&inherited)),
    )?;
    command
        .env_clear()
        .env("PATH", path)
        .env("LANG", "C.UTF-8")
        .env("ERL_EPMD_ADDRESS", epmd.ip().to_string())
        .env("ERL_EPMD_PORT", epmd.port().to_string());
    Ok(command)
}

/// Follows <https://www.rabbitmq.com/docs/mqtt>. The default prefetch of 10 would be a smaller
/// window than the other brokers have.
fn config(listener: &str) -> String {
    let member = |index| {
        format!(
            "cluster_formation.classic_config.nodes.{index} = {}\n",
            node_name(index)
        )
    };
    let members: String = (0..NODES).map(member).collect();
    format!(
        "listeners.tcp = none
distribution.listener.interface = 127.0.0.1
{listener}
mqtt.tcp_listen_options.backlog = 4096
mqtt.tcp_listen_options.nodelay = true
mqtt.durable_queue_type = quorum
mqtt.prefetch = 100
log.file = false
log.console = true
log.console.level = warning
log.console.use_colors = off
cluster_formation.peer_discovery_backend = classic_config
{members}"
    )
}

/// The settings of the MQTT listener. Also writes the users, which the node imports at its start.
fn listener(plan: &NodePlan<'_>) -> Result<String, Failure> {
    let mqtt = plan.mqtt;
    let Some(security) = plan.security else {
        return Ok(format!("mqtt.listeners.tcp.1 = {mqtt}"));
    };
    let file = plan.home.join("definitions.json");
    fs::write(&file, definitions(&security.logins).to_string())?;
    let (keystore, file) = (security.keystore.display(), file.display());
    Ok(format!(
        "mqtt.listeners.tcp = none
mqtt.listeners.ssl.1 = {mqtt}
ssl_options.certfile = {keystore}
ssl_options.keyfile = {keystore}
ssl_options.verify = verify_none
ssl_handshake_timeout = 20000
mqtt.allow_anonymous = false
anonymous_login_user = none
definitions.import_backend = local_filesystem
definitions.local.path = {file}"
    ))
}

fn definitions(logins: &[Login]) -> Value {
    let user = |login: &Login| json!({"name": login.name, "password": login.password, "tags": []});
    let permission = |login: &Login| {
        json!({
            "user": login.name, "vhost": "/", "configure": ".*", "write": ".*", "read": ".*",
        })
    };
    json!({
        "vhosts": [{"name": "/"}],
        "users": Value::from_iter(logins.iter().map(user)),
        "permissions": Value::from_iter(logins.iter().map(permission)),
    })
}

fn node_name(index: usize) -> String {
    format!("node{index}@localhost")
}
