//! `troupemq init`: writes a first configuration, and prints the commands that lead to a first
//! message.

mod certificates;
mod files;
mod renew;
mod steps;
mod xml;

use std::io;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use rand::distr::{Alphanumeric, SampleString};
use tokio_rustls::rustls::pki_types::ServerName;

use super::{EXIT_CONFIG, ITERATIONS, SALT_LEN, write_line};
use crate::auth::password;
use crate::config;
use files::NewFile;
pub(super) use steps::quoted;

const SECRET_VARIABLE: &str = "TROUPEMQ_CLUSTER_SECRET";
const SECRET_LEN: usize = 43;
const SECRET_LEN_MIN: usize = 16;
const PASSWORD_LEN: usize = 22;
/// Fewer nodes tolerate no failure.
const NODES_MIN: usize = 3;
const NO_ADDRESS: &str = "--address no longer exists, because its file took passwords without TLS; run the command once \
                          without it, and copy the folders node1, node2 and so on to their nodes";

#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct InitArgs {
    /// Folder for the files; only `init renew` replaces files in it
    #[arg(long, global = true, value_name = "DIR", default_value = "conf")]
    output: PathBuf,

    #[command(subcommand)]
    form: Option<Form>,
}

#[derive(Debug, Subcommand)]
enum Form {
    /// One node with logins, for clients on this machine (the default)
    Local,
    /// One node for other machines, with TLS, logins and a first operator
    Secure {
        /// DNS name or IP address that clients connect to; repeat it for several
        #[arg(long = "host", value_name = "NAME", required = true, value_parser = host)]
        hosts: Vec<String>,
    },
    /// A cluster with TLS, logins and a first operator
    ///
    /// Run it once, and copy a folder to each node. It generates the cluster secret, unless
    /// TROUPEMQ_CLUSTER_SECRET has one.
    Cluster {
        /// DNS names or IP addresses of all nodes, at least three, separated by commas
        #[arg(
            long,
            value_name = "ADDRESSES",
            required = true,
            value_delimiter = ',',
            value_parser = node
        )]
        nodes: Vec<String>,
        /// A further name that clients connect to, such as a load balancer's; repeat it for several
        #[arg(long = "host", value_name = "NAME", value_parser = host)]
        hosts: Vec<String>,
        /// A folder of `init secure` whose certificate the devices already trust
        #[arg(long, value_name = "DIR", conflicts_with = "hosts")]
        keep_certificate: Option<PathBuf>,
        /// Has no effect; scripts for earlier releases pass it
        #[arg(long, hide = true)]
        secure: bool,
        /// Refused, with the command to use instead
        #[arg(long, hide = true)]
        address: Option<String>,
    },
    /// Renew the certificates in --output for two years, with the same CAs, names and keys
    ///
    /// It replaces server.crt, and the node.crt that earlier releases wrote, also in the folders
    /// node1, node2 and so on. Running nodes load them without a restart, and devices need no
    /// change.
    Renew {
        /// Folder with ca.key or node-ca.key, if they are not in --output; repeat it for several
        #[arg(long, value_name = "DIR")]
        ca_keys: Vec<PathBuf>,
    },
}

const EXAMPLES: &str = "\
Examples:
  troupemq init
  troupemq init secure --host mqtt.example.com
  troupemq init cluster --nodes 10.0.0.1,10.0.0.2,10.0.0.3 --host mqtt.example.com
  troupemq init renew --output /etc/troupemq --ca-keys /media/keys

Exit status: 0 success, 1 a file exists or cannot be written or renewed, 2 usage error.";

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("{0}")]
    Usage(String),
    #[error("{} exists, so nothing was written; choose another folder with --output", .0.display())]
    Exists(PathBuf),
    #[error("cannot write {}: {source}; choose another folder with --output", path.display())]
    Write { path: PathBuf, source: io::Error },
    #[error("cannot create the certificates: {0}")]
    Certificates(#[from] rcgen::Error),
    #[error("found no certificate of `troupemq init` in {}; name their folder with --output", .0.display())]
    NothingToRenew(PathBuf),
    #[error("{failed} of {total} certificates were not renewed")]
    NotRenewed { failed: usize, total: usize },
}

/// The files of one form, and the instructions to print.
struct Setup {
    files: Vec<NewFile>,
    steps: String,
}

pub(super) fn run(arguments: &InitArgs) -> ExitCode {
    match init(arguments) {
        Ok(text) => {
            write_line(&mut io::stdout(), text);
            ExitCode::SUCCESS
        }
        Err(error) => {
            write_line(&mut io::stderr(), format_args!("troupemq: {error}"));
            if matches!(error, Error::Usage(_)) {
                ExitCode::from(EXIT_CONFIG)
            } else {
                ExitCode::FAILURE
            }
        }
    }
}

fn init(InitArgs { output, form }: &InitArgs) -> Result<String, Error> {
    let Setup { files, steps } = match form {
        None | Some(Form::Local) => Setup {
            files: vec![NewFile::public(files::CONFIG, xml::local())],
            steps: steps::local(output),
        },
        Some(Form::Renew { ca_keys }) => return renew::run(output, ca_keys),
        Some(Form::Secure { hosts }) => secure(output, hosts)?,
        Some(Form::Cluster {
            address: Some(_), ..
        }) => return Err(Error::Usage(NO_ADDRESS.to_owned())),
        Some(Form::Cluster {
            nodes,
            hosts,
            keep_certificate,
            ..
        }) => cluster(output, nodes, hosts, keep_certificate.as_deref())?,
    };
    files::write_all(output, &files)?;
    let mut names = Vec::new();
    // A node's folder stands for its files.
    for name in files
        .iter()
        .filter_map(|file| file.name.split_inclusive('/').next())
    {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    Ok(format!(
        "Wrote {} to {}.\n\n{steps}",
        names.join(", "),
        output.display()
    ))
}

/// The file with a new operator's password, and the password's hash.
fn operator() -> (NewFile, String) {
    let password = random_text(PASSWORD_LEN);
    let iterations = NonZeroU32::new(ITERATIONS).unwrap_or(NonZeroU32::MIN);
    let hash = password::hash(password.as_bytes(), &random_text(SALT_LEN), iterations);
    (NewFile::private(files::PASSWORD, password + "\n"), hash)
}

fn secure(folder: &Path, hosts: &[String]) -> Result<Setup, Error> {
    let (password, hash) = operator();
    let mut files = vec![
        NewFile::private(files::CONFIG, xml::secure(&hash)),
        password,
    ];
    files.extend(certificates::for_clients(hosts)?);
    Ok(Setup {
        files,
        steps: steps::secure(folder, hosts),
    })
}

/// Writes for all nodes at once, so that the key of the CA need not be on any of them.
fn cluster(
    folder: &Path,
    nodes: &[String],
    hosts: &[String],
    kept: Option<&Path>,
) -> Result<Setup, Error> {
    check_nodes(nodes).map_err(Error::Usage)?;
    let secret = cluster_secret().map_err(Error::Usage)?;
    let (password, hash) = operator();
    let mut files = vec![password];
    let for_clients = if let Some(kept) = kept {
        kept_certificate(kept)?
    } else {
        let [ca, ca_key, certificate, key] = certificates::for_clients(&[hosts, nodes].concat())?;
        files.push(ca_key);
        [ca, certificate, key]
    };
    files.push(for_clients[0].clone());
    for (number, address) in (1..).zip(nodes) {
        let name = &format!("node{number}");
        let config = xml::cluster(nodes, address, number, &secret, &hash);
        files.push(NewFile::private(files::CONFIG, config).within(name));
        files.extend(for_clients.clone().map(|file| file.within(name)));
    }
    let host = nodes.first().filter(|_| kept.is_none());
    Ok(Setup {
        files,
        steps: steps::cluster(folder, nodes, host.map(String::as_str)),
    })
}

/// The CA's certificate, and the server's certificate and key.
fn kept_certificate(folder: &Path) -> Result<[NewFile; 3], Error> {
    let read = |name| {
        let path = folder.join(name);
        std::fs::read_to_string(&path).map_err(|error| {
            Error::Usage(format!(
                "cannot read {}: {error}; --keep-certificate needs a folder with ca.crt, server.crt and server.key as PEM",
                path.display()
            ))
        })
    };
    Ok([
        NewFile::public(files::CA_CERTIFICATE, read(files::CA_CERTIFICATE)?),
        NewFile::public(files::SERVER_CERTIFICATE, read(files::SERVER_CERTIFICATE)?),
        NewFile::private(files::SERVER_KEY, read(files::SERVER_KEY)?),
    ])
}

fn check_nodes(nodes: &[String]) -> Result<(), String> {
    if nodes.len() < NODES_MIN {
        return Err(format!(
            "a cluster needs {NODES_MIN} nodes to tolerate a failure; list them all in --nodes"
        ));
    }
    for (index, node) in nodes.iter().enumerate() {
        if node
            .parse()
            .is_ok_and(|ip: IpAddr| ip.is_unspecified() || ip.is_multicast())
        {
            return Err(format!(
                "{node} in --nodes is not a machine's address; use the one that the other nodes connect to"
            ));
        }
        if nodes[..index].contains(node) {
            return Err(format!(
                "{node} is twice in --nodes; give each node its own machine"
            ));
        }
    }
    Ok(())
}

fn cluster_secret() -> Result<String, String> {
    // These characters need no escape in XML or in a shell, and cannot form a placeholder.
    let is_plain = |secret: &str| {
        secret
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || "+/=_-".contains(it))
    };
    match config::process_env(SECRET_VARIABLE).filter(|secret| !secret.is_empty()) {
        Some(secret) if secret.len() >= SECRET_LEN_MIN && is_plain(&secret) => Ok(secret),
        Some(_) => Err(format!(
            "{SECRET_VARIABLE} is invalid; use at least {SECRET_LEN_MIN} letters, digits or signs of +/=_-"
        )),
        None => Ok(random_text(SECRET_LEN)),
    }
}

fn host(text: &str) -> Result<String, &'static str> {
    ServerName::try_from(text)
        .map(|_| text.to_owned())
        .map_err(|_| "expected a DNS name or an IP address, without a port")
}

/// Normalizes a name or an address, so that two spellings of one node are equal.
fn node(text: &str) -> Result<String, &'static str> {
    text.parse::<IpAddr>()
        .map(|ip| ip.to_string())
        .or_else(|_| host(&text.to_ascii_lowercase())).map_err(|_| {
"expected a DNS name or an IP address, without a port; for three nodes on one machine, use `troupemq local`"
})
}

fn random_text(len: usize) -> String {
    Alphanumeric.sample_string(&mut rand::rng(), len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_with_a_dns_name_listens_on_all_interfaces_and_advertises_the_name() {
        let nodes = ["a.example", "B.example", "2001:DB8:0::1"].map(|text| node(text).unwrap());
        assert_eq!(nodes, ["a.example", "b.example", "2001:db8::1"]);
        let file = xml::cluster(&nodes, "b.example", 2, "secret", "hash");
        assert!(
            file.contains(
                "<tcp><bind-address>0.0.0.0</bind-address><external-address>b.example</external-address>",
            ),
            "{file}"
        );
        for text in ["a:7000", "<a>", "a b", "10.0.0.256", ""] {
            assert!(node(text).is_err(), "{text}");
        }
    }
}
