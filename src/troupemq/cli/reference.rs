//! `troupemq config reference`, from which the reference pages in `docs/` are generated.
//!
//! The schema describes the files and the environment. This module adds the command line.

use std::fmt::Write;
use std::io;
use std::process::ExitCode;

use clap::{Arg, Args, Command};

use super::bench::{FlowArgs, ServerArgs};
use super::remote::ApiArgs;
use super::{definition, write_line};
use crate::config::AddedChapter;

/// Prints the reference of this version.
pub(crate) fn run() -> ExitCode {
    write_line(&mut io::stdout(), document().trim_end());
    ExitCode::SUCCESS
}

fn document() -> String {
    super::sections::schema().reference(&[command_line()])
}

fn command_line() -> AddedChapter {
    let mut text =
        "Run any command with `--help` for the same information, with examples.\n".to_owned();
    let program = definition();
    let groups = option_groups();
    commands(&mut text, &program, program.get_name(), &[], &groups);
    for group in &groups {
        // Writing to a string cannot fail.
        _ = writeln!(
            text,
            "\n### {}\n\n{}",
            group.get_name(),
            help(group.get_about())
        );
        table(&mut text, &group.get_arguments().collect::<Vec<_>>());
    }
    AddedChapter {
        title: "Command line".to_owned(),
        text,
    }
}

/// The options that many commands share. Each group is listed once, under its name.
fn option_groups() -> [Command; 3] {
    [
        ApiArgs::augment_args(Command::new("REST API options"))
            .about("Options of the commands that use the REST API"),
        ServerArgs::augment_args(Command::new("Scenario options")),
        FlowArgs::augment_args(Command::new("Publishing options")),
    ]
}

/// Writes a table for each command. `known` lists the options already shown for a parent.
fn commands(text: &mut String, command: &Command, name: &str, known: &[&str], groups: &[Command]) {
    let children: Vec<_> = command
        .get_subcommands()
        .filter(|child| !child.is_hide_set())
        .collect();
    let arguments: Vec<&Arg> = command.get_arguments().collect();
    let everywhere = |argument: &&&Arg| {
        children
            .iter()
            .all(|child| child.get_arguments().any(|other| other == **argument))
    };
    // Options that all subcommands share are listed once, with the parent.
    let shared: Vec<&Arg> = match children.split_first() {
        Some((first, rest)) if !rest.is_empty() => {
            let of_first: Vec<&Arg> = first.get_arguments().collect();
            of_first.iter().filter(everywhere).copied().collect()
        }
        _ => Vec::new(),
    };
    let shown: Vec<&Arg> = arguments
        .into_iter()
        .chain(shared)
        .filter(|argument| !known.contains(&argument.get_id().as_str()))
        .collect();
    if children.is_empty() || !shown.is_empty() {
        let suffix = if children.is_empty() { "" } else { " COMMAND" };
        // Writing to a string cannot fail.
        _ = writeln!(
            text,
            "\n### `{name}{suffix}`\n\n{}",
            help(command.get_about().or(command.get_long_about()))
        );
        options(text, &shown, groups);
    }
    let known: Vec<_> = known
        .iter()
        .copied()
        .chain(shown.iter().map(|argument| argument.get_id().as_str()))
        .collect();
    for child in children {
        commands(
            text,
            child,
            &format!("{name} {}", child.get_name()),
            &known,
            groups,
        );
    }
}

/// Writes a command's own options, and a link to each group that it has. A row that differs from
/// the group's stays.
fn options(text: &mut String, arguments: &[&Arg], groups: &[Command]) {
    let has = |member: &Arg| {
        arguments
            .iter()
            .any(|argument| option(argument) == option(member))
    };
    let linked: Vec<&Command> = groups
        .iter()
        .filter(|group| group.get_arguments().all(has))
        .collect();
    let linked_rows: Vec<String> = linked
        .iter()
        .flat_map(|group| group.get_arguments())
        .map(row)
        .collect();
    let own: Vec<&Arg> = arguments
        .iter()
        .copied()
        .filter(|argument| !linked_rows.contains(&row(argument)))
        .collect();
    table(text, &own);
    for title in linked.into_iter().map(Command::get_name) {
        _ = writeln!(
            text,
            "\nAlso takes the [{title}](#{}).",
            title.to_lowercase().replace(' ', "-")
        );
    }
}

fn table(text: &mut String, arguments: &[&Arg]) {
    if !arguments.is_empty() {
        _ = writeln!(
            text,
            "\n| Option | Default | Description |\n| --- | --- | --- |"
        );
    }
    for argument in arguments {
        _ = writeln!(text, "{}", row(argument));
    }
}

fn row(argument: &Arg) -> String {
    format!(
        "| {} | {} | {} |",
        option(argument),
        default(argument),
        help(argument.get_long_help().or(argument.get_help()))
    )
}

/// Formats an option as `` `--data DIR` ``, or a positional argument as its name.
fn option(argument: &Arg) -> String {
    let names: Vec<_> = argument
        .get_value_names()
        .unwrap_or_default()
        .iter()
        .map(ToString::to_string)
        .collect();
    let values = if argument.get_action().takes_values() {
        names.join(" ")
    } else {
        String::new()
    };
    let text = match (argument.get_long(), argument.get_short()) {
        (Some(long), Some(short)) => format!("-{short}, --{long} {values}"),
        (Some(long), None) => format!("--{long} {values}"),
        (None, Some(short)) => format!("-{short} {values}"),
        (None, None) => values,
    };
    format!("`{}`", text.trim())
}

fn default(argument: &Arg) -> String {
    let values: Vec<_> = argument
        .get_default_values()
        .iter()
        .map(|value| value.to_string_lossy().into_owned())
        .collect();
    if !argument.get_action().takes_values() {
        if argument.is_required_set() {
            "required".to_owned()
        } else {
            "off".to_owned()
        }
    } else if values.is_empty() {
        if argument.is_required_set() {
            "required".to_owned()
        } else {
            String::new()
        }
    } else {
        format!("`{}`", values.join(","))
    }
}

/// Formats help text as one Markdown paragraph that ends with a full stop.
fn help(text: Option<&clap::builder::StyledStr>) -> String {
    let text = text.map(ToString::to_string).unwrap_or_default();
    let sentences = text
        .split("\n\n")
        .map(|part| part.split_whitespace().collect::<Vec<_>>().join(" "));
    let sentences = sentences.map(|part| {
        if part.is_empty() || part.ends_with('.') {
            part
        } else {
            part + "."
        }
    });
    sentences
        .collect::<Vec<_>>()
        .join(" ")
        .replace('<', "\\<")
        .replace('|', "\\|")
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;
    use crate::config::tls::fixture::{Ca, put};

    #[test]
    #[cfg_attr(
        not(all(
            feature = "kafka",
            feature = "mongodb",
            feature = "postgresql",
            feature = "grpc"
        )),
        ignore = "the reference describes the program with all its features"
    )]
    fn the_reference_pages_match_the_command_line() {
        let folder = tempfile::tempdir().unwrap();
        let reference = folder.path().join("reference.md");
        fs::write(&reference, document()).unwrap();
        let output = std::process::Command::new("python3")
            .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/split_reference.py"))
            .arg("--check")
            .stdin(fs::File::open(&reference).unwrap())
            .output()
            .expect("python3 is installed");
        assert!(
            output.status.success(),
            "{}regenerate the pages: make reference",
            String::from_utf8_lossy(&output.stderr)
        );
    }

    #[test]
    fn the_reference_spells_client_id_as_the_manual_does() {
        for line in document().lines() {
            let words: Vec<_> = line.split([' ', '.', ',', ';']).collect();
            let is_lower_case = |pair: &[&str]| matches!(pair, ["client" | "Client", "id" | "ids"]);
            assert!(!words.windows(2).any(is_lower_case), "{line}");
        }
    }

    #[test]
    fn every_option_of_every_command_is_in_it() {
        fn walk(command: &Command, text: &str) -> usize {
            let arguments = command.get_arguments().inspect(|argument| {
                assert!(
                    text.contains(&option(argument)),
                    "{} {}",
                    command.get_name(),
                    option(argument)
                );
            });
            arguments.count()
                + command
                    .get_subcommands()
                    .filter(|child| !child.is_hide_set())
                    .map(|child| walk(child, text))
                    .sum::<usize>()
        }
        assert!(walk(&definition(), &command_line().text) > 30);
    }

    #[test]
    fn shared_options_are_listed_once_and_a_missing_default_is_blank() {
        let text = command_line().text;
        for start in [
            "| `--token TOKEN` |  | API token",
            "| `--url URL` |  | REST API of any node",
            "| `--until-received` |",
        ] {
            assert_eq!(text.matches(start).count(), 1, "{start}");
        }
        let queues = text
            .split("\n### ")
            .find(|section| section.starts_with("`troupemq queues`"))
            .unwrap();
        assert!(
            queues.contains("instead of the local node's socket")
                && queues.contains("(#rest-api-options)"),
            "{queues}"
        );
        assert!(!text.contains("| none |"));
    }

    #[test]
    fn the_tls_elements_are_listed_once_for_servers_and_once_for_clients() {
        let text = document();
        let chapters_with = |part: &str| {
            let chapters = text.split("\n## ").filter(|chapter| chapter.contains(part));
            let mut titles: Vec<_> = chapters
                .filter_map(|chapter| chapter.lines().next())
                .collect();
            titles.sort_unstable();
            titles
        };
        assert_eq!(
            chapters_with("/cipher-suites/cipher-suite` |"),
            ["TLS for listeners", "TLS for outgoing connections"]
        );
        assert_eq!(
            chapters_with("Has the elements of [TLS for listeners](#tls-for-listeners)"),
            [
                "KubeMQ",
                "REST API",
                "Server-sent events",
                "TLS between nodes"
            ]
        );
        assert_eq!(
            chapters_with("Has the elements of [TLS for outgoing connections]"),
            [
                "Authentication by HTTP",
                "Authentication by PostgreSQL",
                "JWT keys from a URL",
                "Kafka",
                "MQTT bridge",
                "PostgreSQL sink",
                "Single sign-on",
                "Webhooks",
            ]
        );
        assert_eq!(chapters_with("/tls/alpn` |"), ["MQTT bridge"]);
    }

    /// Creates the files that the examples refer to, then runs `troupemq config check` on each.
    #[test]
    #[cfg_attr(
        not(all(
            feature = "kafka",
            feature = "mongodb",
            feature = "postgresql",
            feature = "grpc"
        )),
        ignore = "the reference describes the program with all its features"
    )]
    fn every_example_passes_the_check_without_warnings() {
        let home = tempfile::tempdir().unwrap();
        let conf = home.path().join("conf");
        let rbac = conf.join("file-rbac/conf");
        fs::create_dir_all(&rbac).unwrap();
        let text = document();
        let examples: Vec<&str> = text
            .split("```xml\n")
            .skip(1)
            .filter_map(|rest| rest.split("\n```").next())
            .collect();
        let ca = Ca::new("ca");
        let keys = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/config/jwt/fixtures");
        let server = ca.server();
        put(
            &conf,
            "server.pem",
            server.certificate.pem() + &server.key.serialize_pem(),
        );
        put(&conf, "ca.pem", ca.certificate.pem());
        fs::copy(keys.join("jwks.json"), conf.join("jwks.json")).unwrap();
        for example in &examples {
            match example.lines().next() {
                Some("<file-rbac>") => _ = put(&rbac, "credentials.xml", example),
                Some("<extension-configuration>") => _ = put(&rbac, "config.xml", example),
                Some("<declared-shared-subscriptions>") => {
                    _ = put(&conf, "declared-shared-subscriptions.xml", example)
                }
                _ => {}
            }
        }
        let env = |name: &str| {
            (name == "TROUPEMQ_CLUSTER_SECRET").then(|| "a secret of the tests".to_owned())
        };
        let listener = "<listeners><tcp-listener><port>1883</port><bind-address>127.0.0.1</bind-address></tcp-listener></listeners>";
        let mut checked = 0;
        for example in examples.iter().filter(|example| {
            !example.contains("<declared-shared") && !example.contains("-configuration>")
        }) {
            let whole = match example.lines().next() {
                Some("<hivemq>") => (*example).to_owned(),
                Some("<listeners>") => format!("<hivemq>{example}</hivemq>"),
                Some("<file-rbac>") => continue,
                _ => format!("<hivemq>{listener}{example}</hivemq>"),
            };
            let file = put(&conf, "config.xml", whole);
            let mut out = Vec::new();
            let mut err = Vec::new();
            let status = super::super::config_check(&file, &env, &mut out, &mut err);
            let diagnostics = String::from_utf8(err).unwrap();
            let harmless = diagnostics.is_empty()
                || diagnostics.lines().all(|line| line.starts_with("info: "));
            assert!(status == 0 && harmless, "{example}\n{diagnostics}");
            assert!(!out.is_empty());
            // People copy examples.
            assert!(!example.contains("<allow-anonymous>"), "{example}");
            checked += 1;
        }
        assert!(checked >= 14, "{checked}");
    }
}
