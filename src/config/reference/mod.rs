//! Generates the configuration reference. `docs/split_reference.py` splits it into the pages of the
//! manual.
//!
//! The tables come from the rules. The error messages shown come from loading each section's
//! invalid examples.

mod files;
mod table;
mod tls_blocks;

#[cfg(test)]
mod reference_test;

use std::fmt::Write;

use crate::Diagnostic;
use crate::extension_file::Extension;
use crate::home::{DISABLED, Home};
use crate::limits::{
    CREDENTIALS_ELEMENTS_MAX, CREDENTIALS_SIZE_MAX, DECLARED_MAX, DEPTH_MAX, ELEMENTS_MAX,
    FILE_PATH_LEN_MAX, FILE_SIZE_MAX, JWT_KEYS_MAX, NAME_LEN_MAX,
};
use crate::schema::{Schema, Section};
use crate::sections::environment::{Effect, VARIABLES};

/// The command that regenerates the reference pages in `docs/`.
pub(crate) const COMMAND: &str = "make reference";

/// A chapter that the caller appends to the reference.
pub struct AddedChapter {
    pub title: String,
    /// The Markdown below the title.
    pub text: String,
}

/// Added to examples that have no listener.
const LISTENER: &str = "<listeners><tcp-listener><port>1883</port><bind-address>127.0.0.1</bind-address></tcp-listener></listeners>";

const VARIABLES_TITLE: &str = "Environment variables";
const LIMITS_TITLE: &str = "File limits";

/// `{path_len}` and `{name_len}` are filled in.
const INTRODUCTION: &str = "\
Start a node with `troupemq start --config config.xml`. Without `--config`, it runs as a single node that only the local machine can reach
([config/default.xml](../config/default.xml)). A minimal file:

```xml
<hivemq>
  <listeners>
    <tcp-listener>
      <port>1883</port>
      <bind-address>127.0.0.1</bind-address>
    </tcp-listener>
  </listeners>
</hivemq>
```

`troupemq config check config.xml` validates a file and prints the effective settings. It reports file, line and element for everything that is
invalid, replaced, ignored or unknown, and exits with status 2 if a node would not start. A node reads `config.xml` at startup. SIGHUP reloads
`mqtt/keep-alive` and the access settings of the REST API; all other changes need a restart. A node reloads TLS stores, credentials and JWT keys
when they change.

* **Elements** may appear in any order, once each unless marked *repeatable*. Names follow HiveMQ 4, so most HiveMQ files load unchanged;
  [migrating.md](migrating.md#configurations-that-are-refused) lists those that are refused. An unknown
  element is an error in `security`, `listeners`, `rest-api`, `mosquitto-access`, `sse`, `kubemq`, `cluster/transport` and `postgresql`.
  So is a misplaced element for TLS, logins or tenants. Any other unknown or misplaced element is ignored with a warning.
* **Encoding.** A file may be UTF-8 or UTF-16, with or without a byte order mark, or in the encoding that its XML declaration names.
* **Values.** Write integers without separators. An out-of-range number is an error, unless the table gives a replacement, which is used with a
  warning. Booleans may also be `1` and `0`. Keywords are case-insensitive. An empty element is an error where a value is expected.
* **Placeholders.** `${NAME}` and `${ENV:NAME}` are replaced with environment variables before parsing, even inside comments. An unset variable is
  an error, and there is no syntax for a default. `${{clientid}}`, with two braces, is a template that is filled in per client.
* **Paths** are relative to the directory of `config.xml` or, for a file that is not there, to the folder above it (HiveMQ's home). They have at
  most {path_len} bytes. A *name* has at most {name_len} bytes and no white space.
* **Secrets** never appear in messages.

In the tables, *Origin* says whether HiveMQ has the element too. HiveMQ ignores the elements that only TroupeMQ has.";

impl Schema {
    /// Generates the configuration reference as Markdown, with the `added` chapters at the end.
    pub fn reference(&self, added: &[AddedChapter]) -> String {
        let mut out = format!(
            "# Configuration\n\nThe reference for `config.xml`, the files next to it, environment variables and the command line.\n\
             This page is generated; do not edit it. To update it, run `{COMMAND}`.\n\n"
        );
        let titles = self
            .sections()
            .iter()
            .map(|section| section.title)
            .chain([tls_blocks::CLIENT_TITLE])
            .chain(files::FILES.iter().map(|file| file.title));
        let extensions = self
            .extensions()
            .iter()
            .flat_map(|extension| extension.schema.sections());
        let titles = titles.chain(extensions.map(|section| section.title));
        let titles = titles
            .chain([VARIABLES_TITLE, LIMITS_TITLE])
            .chain(added.iter().map(|chapter| chapter.title.as_str()));
        let links: Vec<_> = titles
            .map(|title| format!("[{title}](#{})", anchor(title)))
            .collect();
        let introduction = INTRODUCTION
            .replace("{path_len}", &count(FILE_PATH_LEN_MAX))
            .replace("{name_len}", &count(NAME_LEN_MAX));
        // Writing to a string cannot fail.
        _ = writeln!(out, "{}\n\n{introduction}", links.join(" · "));
        for section in self.sections() {
            chapter(&mut out, self, section, &legend(section), |mistake| {
                errors(self, mistake)
            });
        }
        let client_tls = tls_blocks::client_section();
        chapter(
            &mut out,
            self,
            &client_tls,
            tls_blocks::CLIENT_LEGEND,
            |_| Vec::new(),
        );
        for file in files::FILES {
            files::write(&mut out, file);
        }
        for extension in self.extensions() {
            extension_chapter(&mut out, extension);
        }
        variables(&mut out);
        limits(&mut out);
        for AddedChapter { title, text } in added {
            _ = writeln!(out, "\n## {title}\n\n{}", text.trim_end());
        }
        out
    }
}

/// Returns the URL fragment that GitHub gives a heading.
fn anchor(title: &str) -> String {
    let kept = title
        .chars()
        .filter(|c| c.is_alphanumeric() || [' ', '-'].contains(c));
    kept.map(|c| {
        if c == ' ' {
            '-'
        } else {
            c.to_ascii_lowercase()
        }
    })
    .collect()
}

fn count(number: usize) -> String {
    table::separated(i64::try_from(number).unwrap_or(i64::MAX))
}

fn extension_chapter(out: &mut String, extension: &Extension) {
    let schema = &extension.schema;
    let files = extension.files.join("`, or else `");
    let folder = extension.folder;
    let root = schema.root();
    let errors = |mistake: &str| {
        let report = extension.report("config.xml");
        extension.parse(
            format!("<{root}>{mistake}</{root}>").as_bytes(),
            &report,
            &|_| None,
            &Home::default(),
        );
        report.into_errors().errors
    };
    for section in schema.sections() {
        let legend = format!(
            "The file is `{files}`, in `extensions/{folder}`. A file `{DISABLED}` in that folder turns the extension off. Paths are relative \
             to `<{root}>`.{}",
            wildcard(section)
        );
        chapter(out, schema, section, &legend, errors);
    }
}

fn chapter(
    out: &mut String,
    schema: &Schema,
    section: &Section,
    legend: &str,
    errors: impl Fn(&str) -> Vec<Diagnostic>,
) {
    _ = writeln!(
        out,
        "\n## {}\n\n{}\n\n{legend}\n\n{}",
        section.title,
        section.intro,
        table::HEADER
    );
    for row in tls_blocks::rows(schema, section) {
        _ = writeln!(out, "{row}");
    }
    if !section.example.is_empty() {
        _ = writeln!(out, "\n```xml\n{}\n```", section.example);
    }
    if !section.mistakes.is_empty() {
        let blocks = section.mistakes.iter().map(|mistake| {
            let xml = mistake
                .strip_prefix("<hivemq>")
                .and_then(|xml| xml.strip_suffix("</hivemq>"))
                .unwrap_or(mistake);
            errors(mistake)
                .iter()
                .map(error_line)
                .fold(format!("{xml}\n"), |block, error| {
                    format!("{block}  {error}\n")
                })
        });
        _ = writeln!(
            out,
            "\nInvalid examples and their errors:\n\n```text\n{}```",
            blocks.collect::<Vec<_>>().join("\n")
        );
    }
}

/// Explains the base of the section's paths and the meaning of `*`.
fn legend(section: &Section) -> String {
    let base: String = section
        .base
        .split('/')
        .filter(|name| !name.is_empty())
        .map(|name| format!("<{name}>"))
        .collect();
    format!(
        "Paths are relative to `<hivemq>{base}`.{}",
        wildcard(section)
    )
}

fn wildcard(section: &Section) -> String {
    let mut names = Vec::new();
    for name in section
        .rules
        .iter()
        .filter(|rule| rule.path.contains('*'))
        .flat_map(|rule| rule.each)
    {
        let name = format!("`{name}`");
        if !names.contains(&name) {
            names.push(name);
        }
    }
    if names.is_empty() {
        String::new()
    } else {
        format!(" `*` stands for {}.", names.join(", "))
    }
}

/// Loads an invalid example and returns its errors.
fn errors(schema: &Schema, mistake: &str) -> Vec<Diagnostic> {
    let file = if mistake.starts_with("<hivemq") {
        mistake.to_owned()
    } else {
        format!("<hivemq>\n{LISTENER}\n{mistake}\n</hivemq>\n")
    };
    schema
        .parse(file.as_bytes(), "config.xml", &|_| None)
        .err()
        .map(|failed| failed.errors)
        .unwrap_or_default()
}

fn error_line(Diagnostic { path, message, .. }: &Diagnostic) -> String {
    if path.is_empty() {
        format!("error: {message}")
    } else {
        format!("error: <{path}>: {message}")
    }
}

fn variables(out: &mut String) {
    _ = writeln!(
        out,
        "\n## {VARIABLES_TITLE}\n\nThe broker reads the variables of HiveMQ's container images and its own, in or outside a container. `config.xml` \
         takes precedence over a variable, with a warning if the two differ. Cluster variables apply only if `cluster/enabled` is on. An empty \
         variable counts as unset. Any other variable takes effect only through a placeholder.\n"
    );
    _ = writeln!(
        out,
        "| Variable | Element | Description |\n| --- | --- | --- |"
    );
    for variable in VARIABLES {
        let (element, description) = match variable.effect {
            Effect::Sets("", description) => (String::new(), description.to_owned()),
            Effect::Sets(element, description) => (format!("`{element}`"), description.to_owned()),
            Effect::Ignored(_, reason) => (String::new(), table::sentence(reason)),
        };
        _ = writeln!(out, "| `{}` | {element} | {description} |", variable.name);
    }
}

fn limits(out: &mut String) {
    _ = writeln!(
        out,
        "\n## {LIMITS_TITLE}\n\nA file that exceeds a limit is rejected.\n\n| Limit | Maximum |\n| --- | ---: |"
    );
    for (what, limit) in [
        (
            "Bytes of `config.xml` (also after placeholders are replaced) and of the other XML files",
            FILE_SIZE_MAX,
        ),
        ("Elements in `config.xml`", ELEMENTS_MAX),
        ("Nesting depth of elements", DEPTH_MAX),
        ("Bytes of `credentials.xml`", CREDENTIALS_SIZE_MAX),
        ("Elements in `credentials.xml`", CREDENTIALS_ELEMENTS_MAX),
        ("Declared shared subscriptions", DECLARED_MAX),
        ("Keys in a JSON Web Key Set", JWT_KEYS_MAX),
    ] {
        _ = writeln!(out, "| {what} | {} |", count(limit));
    }
}
