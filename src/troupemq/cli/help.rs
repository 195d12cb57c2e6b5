//! Groups the commands in `troupemq --help` by task. clap itself has only one heading for all of
//! them.

use std::fmt::Write;

use clap::Command;

const GROUPS: &[(&str, &[&str])] = &[
    (
        "Set up and run a node",
        &["init", "config", "start", "local"],
    ),
    (
        "Clients and messages",
        &[
            "client",
            "pub",
            "sub",
            "subscriptions",
            "shared",
            "queues",
            "retained",
            "undelivered",
        ],
    ),
    (
        "Control access",
        &["user", "role", "certificate", "ban", "password", "audit"],
    ),
    (
        "Operate a cluster",
        &["console", "top", "health", "cluster", "backup", "storage"],
    ),
    (
        "Connect other systems",
        &["connector", "mongodb", "channel"],
    ),
    (
        "Diagnose and measure",
        &["trace", "log-level", "diagnostics", "lab", "bench"],
    ),
    ("Other commands", &["completions", "version"]),
];

pub(super) fn group_commands(program: Command) -> Command {
    let header = program.get_styles().get_header();
    let literal = program.get_styles().get_literal();
    let width = program
        .get_subcommands()
        .map(|command| command.get_name().len())
        .max()
        .unwrap_or_default();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in GROUPS {
        // Writing to a string cannot fail.
        _ = writeln!(template, "\n{header}{title}:{header:#}");
        for command in names
            .iter()
            .filter_map(|name| program.find_subcommand(name))
        {
            let about = command.get_about().cloned().unwrap_or_default();
            _ = writeln!(
                template,
                "  {literal}{:width$}{literal:#}  {about}",
                command.get_name()
            );
        }
    }
    _ = write!(
        template,
        "\n{header}Options:{header:#}\n{{options}}{{after-help}}"
    );
    program.help_template(template)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::definition;

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let program = definition();
        let mut defined: Vec<&str> = program.get_subcommands().map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS
            .iter()
            .flat_map(|(_, names)| names.iter().copied())
            .collect();
        defined.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, defined);
    }
}
