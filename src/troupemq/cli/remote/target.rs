//! Chooses the node for `cluster`, `ban` and `queues`, which prefer the admin socket to a URL.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use clap::builder::{PathBufValueParser, TypedValueParser, ValueParserFactory};
use clap::parser::ValueSource;
use clap::{Arg, Command};

use super::Error;
use super::api::{Api, ApiArgs};

const URL_HELP: &str = "Use the REST API at this URL instead of the local node's socket. If there is no --data and ./data is not a node's data directory, it defaults to TROUPEMQ_URL, or http://127.0.0.1:8888";

/// Makes `--url` the alternative to `--data`.
pub(super) fn url_or_data(argument: Arg) -> Arg {
    if argument.get_id() == "url" {
        argument.help(URL_HELP).conflicts_with("data")
    } else {
        argument
    }
}

/// The value of `--data`.
#[derive(Debug, Clone)]
pub(super) struct DataDirectory {
    pub(super) path: PathBuf,
    /// False for the default.
    pub(super) is_given: bool,
}

#[derive(Debug, Clone)]
pub(super) struct DataDirectoryParser;

impl ValueParserFactory for DataDirectory {
    type Parser = DataDirectoryParser;

    fn value_parser() -> Self::Parser {
        DataDirectoryParser
    }
}

impl TypedValueParser for DataDirectoryParser {
    type Value = DataDirectory;

    fn parse_ref(
        &self,
        command: &Command,
        argument: Option<&Arg>,
        value: &OsStr,
    ) -> Result<Self::Value, clap::Error> {
        self.parse_ref_(command, argument, value, ValueSource::CommandLine)
    }

    fn parse_ref_(
        &self,
        command: &Command,
        argument: Option<&Arg>,
        value: &OsStr,
        source: ValueSource,
    ) -> Result<Self::Value, clap::Error> {
        Ok(DataDirectory {
            path: PathBufValueParser::new().parse_ref(command, argument, value)?,
            is_given: source == ValueSource::CommandLine,
        })
    }
}

/// Where a command goes.
#[derive(Debug, Clone, Copy)]
pub(super) enum Target<'a> {
    /// The admin socket in this data directory.
    Socket(&'a Path),
    /// The API at `--url`.
    Url(&'a ApiArgs),
    /// The API of the environment or at the default URL, because `./data` is not a node's data
    /// directory.
    DefaultUrl(&'a ApiArgs),
}

impl<'a> Target<'a> {
    pub(super) fn new(data: &'a DataDirectory, api: &'a ApiArgs) -> Self {
        Self::choose(data, api, ApiArgs::replaces_socket)
    }

    fn choose(
        data: &'a DataDirectory,
        api: &'a ApiArgs,
        replaces_socket: impl FnOnce(&ApiArgs) -> bool,
    ) -> Self {
        if api.url.is_some() {
            Self::Url(api)
        } else if !data.is_given && replaces_socket(api) {
            Self::DefaultUrl(api)
        } else {
            Self::Socket(&data.path)
        }
    }

    pub(super) fn connect(self) -> Result<Api, Error> {
        match self {
            Self::Socket(data) => Api::through_socket(data),
            Self::Url(api) | Self::DefaultUrl(api) => Api::connect(api),
        }
    }

    /// Refuses an option that needs a URL.
    pub(super) fn check_option(self, name: &str, is_given: bool) -> Result<Self, Error> {
        if is_given && matches!(self, Self::Socket(_)) {
            return Err(Error::Usage(format!(
                "{name} needs the REST API; add --url, such as --url http://127.0.0.1:8888"
            )));
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::{self, Cli};

    /// The data directory that a command line selects, or `None` for a URL.
    fn directory(line: &str, replaces_socket: bool) -> Option<String> {
        let line = ["troupemq"].into_iter().chain(line.split(' '));
        let (data, api) = match Cli::try_parse_from(line).unwrap().command {
            cli::Command::Cluster(arguments) => (arguments.data, arguments.api),
            cli::Command::Ban(arguments) => (arguments.data, arguments.api),
            cli::Command::Queues(arguments) => (arguments.data, arguments.api),
            other => panic!("{other:?}"),
        };
        match Target::choose(&data, &api, |_| replaces_socket) {
            Target::Socket(path) => Some(path.display().to_string()),
            Target::Url(_) | Target::DefaultUrl(_) => None,
        }
    }

    #[test]
    fn beside_a_data_directory_only_url_selects_the_api() {
        for (line, expected) in [
            ("cluster status --json", Some("./data")),
            ("cluster forget node3 --data d", Some("d")),
            ("cluster --url u status --json", None),
            ("cluster forget node3 --url u --node node1", None),
            ("ban list", Some("./data")),
            ("ban list --url u --json", None),
            ("queues --url u --token t", None),
        ] {
            assert_eq!(directory(line, false).as_deref(), expected, "{line}");
        }
    }

    #[test]
    fn without_a_data_directory_only_data_selects_the_socket() {
        for (line, expected) in [
            ("cluster status", None),
            ("cluster status --data ./data", Some("./data")),
            ("cluster --data d status", Some("d")),
            ("ban remove --client-id c", None),
            ("ban --data d list", Some("d")),
            ("ban list --data d", Some("d")),
            ("queues", None),
            ("queues --data d", Some("d")),
        ] {
            assert_eq!(directory(line, true).as_deref(), expected, "{line}");
        }
    }
}
