//! `troupemq user`, `role` and `certificate`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use bytes::Bytes;
use clap::{Args, Subcommand};
use rand::distr::{Alphanumeric, SampleString};
use reqwest::Method;
use reqwest::blocking::RequestBuilder;
use reqwest::header::{HeaderName, IF_MATCH, IF_NONE_MATCH};
use serde_json::{Value, json};

use super::Error;
use super::api::{Api, CommonArgs, LONG, page_size, parse, read_secret, segment};
use super::download::{self, Download};
use super::output::{self, or_dash, table, time, visible};
use crate::auth::certificate::fingerprint;
use crate::cli::write_line;
use crate::config::stdio;
use crate::config::tls::{ClientCertificate, signed_content};
use troupemq_admin::rest::model::{
    GeneratedLogin, RevokedCertificate, RolePermission, User, UserRole,
};

const USERS: &str = "access/users";
const ROLES: &str = "access/roles";
const REVOKED: &str = "access/revoked-certificates";
const IMPORT: &str = "access/import";
const USER_TITLES: [&str; 6] = [
    "USER",
    "STATE",
    "LOGIN",
    "ROLES",
    "CLIENT IDS",
    "ATTRIBUTES",
];
pub(super) const RULE_TITLES: [&str; 6] = ["ROLE", "ACTIVITY", "QOS", "RETAIN", "SHARED", "TOPIC"];
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// The limit of the API, so that a wrong file is not read and sent.
const FILE_BYTES_MAX: u64 = 64 * 1024 * 1024;

#[derive(Debug, Args)]
#[command(after_long_help = USER_EXAMPLES)]
pub struct UserArgs {
    #[command(flatten)]
    common: CommonArgs,

    #[command(subcommand)]
    command: UserCommand,
}

#[derive(Debug, Subcommand)]
enum UserCommand {
    /// List the users, sorted by name
    List {
        /// Only names that contain this text
        #[arg(long, value_name = "TEXT")]
        search: Option<String>,
        /// Stop after this many users
        #[arg(long, value_name = "NUMBER")]
        limit: Option<usize>,
    },
    /// Show a user
    Show(Name),
    /// Add a user, with a password from the terminal or from standard input
    Add {
        #[command(flatten)]
        user: Name,
        /// A role of the user; repeat it for several
        #[arg(long = "role", value_name = "ID")]
        roles: Vec<String>,
        /// Allow only this client ID, as in set-client-ids; repeat it for several
        #[arg(long = "client-id", value_name = "ID")]
        client_ids: Vec<String>,
        /// An attribute, as in set-attributes; repeat it for several
        #[arg(long = "attribute", value_name = "NAME=VALUE", value_parser = attribute)]
        attributes: Vec<(String, String)>,
        /// Set no password, for a user that logs in with a certificate or a token
        #[arg(long)]
        no_password: bool,
        /// Let the broker generate the password, and print it; such a password makes logins faster
        #[arg(long, conflicts_with = "no_password")]
        generate_password: bool,
    },
    /// Set a user's password from the terminal or from standard input, and close its connections
    SetPassword {
        #[command(flatten)]
        user: Name,
        /// Let the broker generate the password, and print it; such a password makes logins faster
        #[arg(long)]
        generate_password: bool,
    },
    /// Replace a user's roles
    SetRoles {
        #[command(flatten)]
        user: Name,
        /// The roles
        #[arg(value_name = "ID")]
        roles: Vec<String>,
    },
    /// Replace the client IDs that a user may connect with, and close its other connections
    SetClientIds {
        #[command(flatten)]
        user: Name,
        /// `${{username}}` stands for the user's name, and a final `*` for any text; without any,
        /// every ID is allowed
        #[arg(value_name = "ID")]
        client_ids: Vec<String>,
    },
    /// Replace a user's attributes, and close its connections
    SetAttributes {
        #[command(flatten)]
        user: Name,
        /// The value of `${{attr.NAME}}` in a mount point; an empty value means no prefix
        #[arg(value_name = "NAME=VALUE", value_parser = attribute)]
        attributes: Vec<(String, String)>,
    },
    /// Let a disabled user log in again
    Enable(Name),
    /// Refuse a user's logins, and close its connections
    Disable(Name),
    /// Delete a user, and close its connections
    Delete(Name),
    /// Add or update many users at once; a file with a mistake changes nothing
    Import {
        /// CSV with a header, EMQX's JSON, File RBAC's credentials.xml, or a Mosquitto password
        /// file; - reads standard input
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// The role of the new users for which the file names none
        #[arg(long, value_name = "ID")]
        role: Option<String>,
        /// What a credentials.xml holds as passwords: HASHED or PLAIN; without it, that is detected
        #[arg(long, value_name = "TYPE")]
        password_type: Option<String>,
        /// Generate a password for each new user that has none in the file, and save these logins
        /// as a new CSV file, or print them with -
        #[arg(long, value_name = "OUTPUT")]
        generate_passwords: Option<PathBuf>,
        /// Generate a password for every user in the file, even if it has one
        #[arg(long, requires = "generate_passwords")]
        replace_passwords: bool,
        /// Derive no SCRAM keys for the generated passwords; the import is much faster, but these
        /// users cannot log in with SCRAM
        #[arg(long, requires = "generate_passwords")]
        no_scram: bool,
    },
}

#[derive(Debug, Args)]
struct Name {
    /// The MQTT user name
    #[arg(value_name = "NAME")]
    name: String,
}

#[derive(Debug, Args)]
#[command(after_long_help = ROLE_EXAMPLES)]
pub struct RoleArgs {
    #[command(flatten)]
    common: CommonArgs,

    #[command(subcommand)]
    command: RoleCommand,
}

#[derive(Debug, Subcommand)]
enum RoleCommand {
    /// List the roles with their permissions
    List,
    /// Show a role; with --json, in the form that `set --file` reads
    Show(Id),
    /// Add a role, or replace all of its permissions
    #[command(
        group = clap::ArgGroup::new("permissions").required(true).multiple(true)
    )]
    Set {
        #[command(flatten)]
        role: Id,
        /// Allow publishing and subscribing within this filter; repeat it for several
        #[arg(long, value_name = "FILTER", group = "permissions")]
        topic: Vec<String>,
        /// Allow only publishing
        #[arg(long, value_name = "FILTER", group = "permissions")]
        publish: Vec<String>,
        /// Allow only subscribing
        #[arg(long, value_name = "FILTER", group = "permissions")]
        subscribe: Vec<String>,
        /// The role as JSON, for conditions on QoS, Retain and shared subscriptions
        #[arg(
            long,
            value_name = "FILE",
            group = "permissions",
            conflicts_with_all = ["topic", "publish", "subscribe"]
        )]
        file: Option<PathBuf>,
    },
    /// Delete a role; its users lose its permissions
    Delete(Id),
}

#[derive(Debug, Args)]
struct Id {
    /// The role's id
    #[arg(value_name = "ID")]
    id: String,
}

#[derive(Debug, Args)]
#[command(after_long_help = CERTIFICATE_EXAMPLES)]
pub struct CertificateArgs {
    #[command(flatten)]
    common: CommonArgs,

    #[command(subcommand)]
    command: CertificateCommand,
}

#[derive(Debug, Subcommand)]
enum CertificateCommand {
    /// List the revoked certificates
    List,
    /// Refuse a client certificate, and close the connections that presented it
    Revoke {
        #[command(flatten)]
        certificate: Certificate,
        /// A note for other operators
        #[arg(long, value_name = "TEXT")]
        note: Option<String>,
    },
    /// Accept a revoked certificate again
    Accept(Certificate),
}

#[derive(Debug, Args)]
struct Certificate {
    /// A PEM or DER file with the client's certificate, or its SHA-256 fingerprint
    #[arg(value_name = "FILE_OR_SHA256")]
    given: String,
}

const USER_EXAMPLES: &str = "\
Examples:
  troupemq user add car-7 --role device --generate-password
  echo \"$PASSWORD\" | troupemq user set-password car-7
  troupemq user set-attributes car-7 team=acme
  troupemq user import devices.csv --role device
  troupemq user import names.csv --role device --generate-passwords logins.csv

--user and --password are the operator's login to the REST API.

Exit status: 0 success, 1 refused or no response, 2 usage error.";

const ROLE_EXAMPLES: &str = "\
Examples:
  troupemq role set device --topic 'devices/${{username}}/#' --subscribe 'firmware/#'

Exit status: 0 success, 1 refused or no response, 2 usage error.";

const CERTIFICATE_EXAMPLES: &str = "\
Examples:
  troupemq certificate revoke car-7.pem --note stolen

Exit status: 0 success, 1 refused or no response, 2 usage error.";

fn user_row(
    User {
        name,
        roles,
        deleted_roles,
        enabled,
        mechanisms,
        client_ids,
        attributes,
        ..
    }: User,
) -> [String; 6] {
    let attributes: Vec<String> = attributes
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    let mark = |id: String| {
        if deleted_roles.contains(&id) {
            format!("{id} (deleted)")
        } else {
            id
        }
    };
    let list = |items: Vec<String>| or_dash(Some(items.join(", ")).filter(|list| !list.is_empty()));
    [
        name,
        if enabled { "enabled" } else { "disabled" }.to_owned(),
        list(mechanisms.into_iter().map(String::from).collect()),
        list(roles.into_iter().map(mark).collect()),
        list(client_ids),
        attributes.join(", "),
    ]
}

fn attribute(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=')
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .ok_or("expected NAME=VALUE, such as team=acme")
}

fn attribute_object(attributes: &[(String, String)]) -> Result<Value, Error> {
    let mut object = BTreeMap::new();
    for (name, value) in attributes {
        if object.insert(name, value).is_some() {
            return Err(Error::Usage(format!(
                "the attribute {name} is given twice; remove one of them"
            )));
        }
    }
    Ok(json!(object))
}

pub(super) fn user(arguments: &UserArgs) -> Result<(), Error> {
    let (api, json) = arguments.common.connect()?;
    let path = |user: &Name| segment(&user.name).map(|name| format!("{USERS}/{name}"));
    let print = |user: Value| {
        output::print(json, &user, || {
            let table = table(USER_TITLES, [user_row(parse(&user)?)], "");
            Ok(match user["generatedPassword"].as_str() {
                Some(password) => {
                    format!("{table}\npassword (shown only once): {}", visible(password))
                }
                None => table,
            })
        })
    };
    let put_if = |condition: HeaderName, user: &Name, body: Value| {
        let request = api.request(Method::PUT, &path(user)?);
        let answer = api.json(request.header(condition, "*").json(&body))?;
        warn(&answer);
        print(answer)
    };
    // A user that another operator deletes meanwhile must not come back.
    let put = |user: &Name, body: Value| put_if(IF_MATCH, user, body);
    // A misspelled name must not create a user.
    let find = |user: &Name| api.get(&path(user)?);
    let password = |user: &Name, is_generated: bool| {
        if is_generated {
            return Ok(json!({ "generatePassword": true }));
        }
        read_secret(&format!("New password for {}: ", visible(&user.name)))
            .map(|password| json!({ "password": password }))
    };
    match &arguments.command {
        UserCommand::List { search, limit } => {
            let found = api.list(
                USERS,
                &[
                    ("search", search.clone().unwrap_or_default()),
                    page_size(*limit),
                ],
                *limit,
            )?;
            output::print_list(json, &found, USER_TITLES, user_row, "no users")
        }
        UserCommand::Show(user) => print(find(user)?),
        UserCommand::Add {
            user,
            roles,
            client_ids,
            attributes,
            no_password,
            generate_password,
        } => match find(user) {
            Ok(_) => Err(Error::Failed(format!(
                "the user {} exists; see `troupemq user set-password` and `set-roles`",
                user.name
            ))),
            Err(Error::Refused { status: 404, .. }) => {
                let mut body = if *no_password {
                    json!({})
                } else {
                    password(user, *generate_password)?
                };
                body["roles"] = json!(roles);
                body["clientIds"] = json!(client_ids);
                body["attributes"] = attribute_object(attributes)?;
                put_if(IF_NONE_MATCH, user, body)
            }
            Err(error) => Err(error),
        },
        UserCommand::SetPassword {
            user,
            generate_password,
        } => find(user).and_then(|_| put(user, password(user, *generate_password)?)),
        UserCommand::SetRoles { user, roles } => {
            find(user).and_then(|_| put(user, json!({ "roles": roles })))
        }
        UserCommand::SetClientIds { user, client_ids } => {
            find(user).and_then(|_| put(user, json!({ "clientIds": client_ids })))
        }
        UserCommand::SetAttributes { user, attributes } => find(user)
            .and_then(|_| put(user, json!({ "attributes": attribute_object(attributes)? }))),
        UserCommand::Enable(user) => find(user).and_then(|_| put(user, json!({ "enabled": true }))),
        UserCommand::Disable(user) => {
            find(user).and_then(|_| put(user, json!({ "enabled": false })))
        }
        UserCommand::Delete(user) => delete(
            &api,
            &path(user)?,
            &format!("deleted user {}", user.name),
            json,
        ),
        UserCommand::Import {
            file,
            role,
            password_type,
            generate_passwords,
            replace_passwords,
            no_scram,
        } => import(
            &api,
            file,
            &[
                ("role", role),
                ("passwordType", password_type),
                (
                    "generatePasswords",
                    &generate_passwords.as_ref().map(|_| "true".to_owned()),
                ),
                (
                    "replacePasswords",
                    &replace_passwords.then(|| "true".to_owned()),
                ),
                ("noScram", &no_scram.then(|| "true".to_owned())),
            ],
            generate_passwords.as_deref(),
            json,
        ),
    }
}

fn delete(api: &Api, path: &str, done: &str, json: bool) -> Result<(), Error> {
    api.send(api.request(Method::DELETE, path))?;
    output::print(json, &json!({ "deleted": true }), || Ok(visible(done)))
}

fn read_file(path: &Path) -> Result<Vec<u8>, Error> {
    match stdio::read(path, FILE_BYTES_MAX) {
        Ok(bytes) if bytes.is_empty() => Err(Error::Usage(format!("{} is empty", path.display()))),
        Ok(bytes) if bytes.len() as u64 <= FILE_BYTES_MAX => Ok(bytes),
        Ok(_) => Err(Error::Usage(format!(
            "{} is larger than 64 MiB; split it",
            path.display()
        ))),
        Err(error) => Err(Error::Usage(format!(
            "cannot read {}: {error}",
            path.display()
        ))),
    }
}

fn import(
    api: &Api,
    file: &Path,
    query: &[(&str, &Option<String>)],
    logins_path: Option<&Path>,
    json: bool,
) -> Result<(), Error> {
    let body = Bytes::from(read_file(file)?);
    let request = || {
        api.request(Method::POST, IMPORT)
            .query(query)
            .body(body.clone())
            .timeout(LONG)
    };
    api.check_operator("an import")?;
    let (answer, saved) = match logins_path {
        None => (send_import(api, request())?, String::new()),
        Some(path) => {
            let (answer, count) = import_with_passwords(api, request, path)?;
            let saved = download::saved(path);
            (answer, format!("\ngenerated passwords: {count}, {saved}"))
        }
    };
    warn(&answer);
    let text = format!(
        "imported users: {} ({} existed); roles: {}{saved}",
        answer["users"], answer["updated"], answer["roles"]
    );
    download::report(logins_path, json, &answer, text)
}

/// Saves the passwords of a dry run, and then imports with the same seed. So an interruption loses
/// none of them. Returns the response without the passwords, and their number.
fn import_with_passwords(
    api: &Api,
    request: impl Fn() -> RequestBuilder,
    path: &Path,
) -> Result<(Value, usize), Error> {
    let file = Download::prepare_text(path)?;
    let is_printed = stdio::is_standard(path);
    let shown = if is_printed {
        "the output".into()
    } else {
        path.to_string_lossy()
    };
    let seed = Alphanumeric.sample_string(&mut rand::rng(), 48);
    let request = || request().header("troupemq-password-seed", &seed);
    let planned = take_logins(&mut send_import(api, request().query(&[("dryRun", true)]))?)?;
    file.write(&logins_csv(&planned)).map_err(|error| {
        Error::Failed(format!(
            "nothing was imported: cannot save {shown}: {error}"
        ))
    })?;
    let mut answer = send_import(api, request()).inspect_err(|error| {
        let advice = match (
            matches!(error, Error::Refused { status: ..500, .. }),
            is_printed,
        ) {
            (true, false) => {
                let _ = std::fs::remove_file(path);
                return;
            }
            (true, true) => "has passwords that have not taken effect; discard it",
            (false, _) => "has the passwords; keep it in case the import takes effect",
        };
        write_line(
            &mut io::stderr(),
            format_args!("troupemq: {shown} {advice}"),
        );
    })?;
    let logins = take_logins(&mut answer)?;
    // Another operator may have added or deleted a user between the two requests.
    if logins != planned {
        let corrected = if is_printed {
            print_corrections(&planned, &logins)
        } else {
            std::fs::write(path, logins_csv(&logins))
        };
        corrected.map_err(|error| {
            Error::Failed(format!(
                "the users were imported, but their passwords cannot be saved: {error}; import the new users again with --replace-passwords"
            ))
        })?;
    }
    Ok((answer, logins.len()))
}

/// Printed rows cannot be replaced. So this appends the missing ones, and warns of the wrong ones.
fn print_corrections(printed: &[GeneratedLogin], logins: &[GeneratedLogin]) -> io::Result<()> {
    let [old, new] =
        [printed, logins].map(|all| all.iter().map(login_row).collect::<BTreeSet<_>>());
    for login in printed.iter().filter(|it| !new.contains(&login_row(it))) {
        let name = visible(&login.name);
        write_line(
            &mut io::stderr(),
            format_args!(
                "troupemq: warning: {name} was changed meanwhile, so its first row has not taken effect"
            ),
        );
    }
    new.difference(&old)
        .try_for_each(|row| io::stdout().write_all(row.as_bytes()))
}

/// Prints the progress while it waits, and the file's mistakes.
fn send_import(api: &Api, request: RequestBuilder) -> Result<Value, Error> {
    let (running, ended) = channel::<()>();
    let answer = std::thread::scope(|scope| {
        scope.spawn(move || {
            // A log gets a line every 30 s.
            let interval = if io::stderr().is_terminal() {
                PROGRESS_INTERVAL
            } else {
                PROGRESS_INTERVAL * 15
            };
            while ended.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                if let Some(it) = api
                    .get(IMPORT)
                    .ok()
                    .filter(|it| it["state"] == "IN_PROGRESS" && it["users"] != 0)
                {
                    write_line(
                        &mut io::stderr(),
                        format_args!("prepared {} of {} users", it["done"], it["users"]),
                    );
                }
            }
        });
        let answer = api.json(request);
        drop(running);
        answer
    });
    // The lines after the first name the file's mistakes.
    answer.map_err(|error| match error {
        Error::Refused { status, message } => {
            message
                .lines()
                .skip(1)
                .for_each(|line| write_line(&mut io::stderr(), format_args!("{}", visible(line))));
            Error::Refused {
                status,
                message: message.lines().next().unwrap_or_default().to_owned(),
            }
        }
        error => error,
    })
}

/// Removes the generated passwords from the response of an import.
fn take_logins(answer: &mut Value) -> Result<Vec<GeneratedLogin>, Error> {
    let generated = answer
        .as_object_mut()
        .and_then(|it| it.remove("generatedPasswords"));
    parse(&generated.unwrap_or_default())
}

fn logins_csv(logins: &[GeneratedLogin]) -> String {
    let mut csv = "username,password\n".to_owned();
    csv.extend(logins.iter().map(login_row));
    csv
}

fn login_row(GeneratedLogin { name, password }: &GeneratedLogin) -> String {
    let password = password.0.as_str();
    if name.contains([',', '"']) {
        format!("\"{}\",{password}\n", name.replace('"', "\"\""))
    } else {
        format!("{name},{password}\n")
    }
}

pub(super) fn warn(answer: &Value) {
    for warning in answer["warnings"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
    {
        write_line(
            &mut io::stderr(),
            format_args!("troupemq: warning: {}", visible(warning)),
        );
    }
}

/// A row below [`RULE_TITLES`].
pub(super) fn rule_row(role: &str, permission: &RolePermission) -> [String; 6] {
    let [activity, qos, retain, shared] = [
        &permission.activity,
        &permission.qos,
        &permission.retain,
        &permission.shared_subscription,
    ]
    .map(|field| field.as_deref().unwrap_or_default().to_lowercase());
    let group = (permission.shared_group.as_deref())
        .filter(|group| *group != "#")
        .map(|group| format!(" in {group}"));
    [
        role.to_owned(),
        activity,
        qos,
        retain,
        shared + &group.unwrap_or_default(),
        or_dash(Some(output::name(&permission.topic)).filter(|topic| !topic.is_empty())),
    ]
}

fn role_table(roles: &[UserRole]) -> String {
    let rows = |role: &UserRole| match role.permissions.as_slice() {
        [] => vec![rule_row(&role.id, &RolePermission::default())],
        permissions => permissions
            .iter()
            .map(|permission| rule_row(&role.id, permission))
            .collect(),
    };
    table(RULE_TITLES, roles.iter().flat_map(rows), "no roles")
}

pub(super) fn role(arguments: &RoleArgs) -> Result<(), Error> {
    let (api, json) = arguments.common.connect()?;
    let path = |role: &Id| segment(&role.id).map(|id| format!("{ROLES}/{id}"));
    let print = |role: Value| output::print(json, &role, || Ok(role_table(&[parse(&role)?])));
    match &arguments.command {
        RoleCommand::List => {
            let found = api.list(ROLES, &[page_size(None)], None)?;
            output::print(json, &found, || {
                Ok(role_table(&parse::<Vec<_>>(&found["items"])?))
            })
        }
        RoleCommand::Show(role) => print(api.get(&path(role)?)?),
        RoleCommand::Set {
            role,
            topic,
            publish,
            subscribe,
            file,
        } => {
            let given = [
                ("ALL", topic),
                ("PUBLISH", publish),
                ("SUBSCRIBE", subscribe),
            ]
            .into_iter();
            let given = given.flat_map(|(activity, topics)| {
                topics
                    .iter()
                    .map(move |topic| json!({ "topic": topic, "activity": activity }))
            });
            let body = match file {
                Some(file) => crate::config::text::decode(&read_file(file)?)
                    .map_err(|error| Error::Usage(format!("{} is {error}", file.display())))?
                    .into_owned(),
                None => json!({ "permissions": given.collect::<Value>() }).to_string(),
            };
            let answer = api.json(
                api.request(Method::PUT, &path(role)?)
                    .header("content-type", "application/json")
                    .body(body),
            )?;
            warn(&answer);
            print(answer)
        }
        RoleCommand::Delete(role) => delete(
            &api,
            &path(role)?,
            &format!("deleted role {}", role.id),
            json,
        ),
    }
}

impl Certificate {
    /// Returns the API's path, and the certificate if a file was given.
    fn find(&self) -> Result<(String, Option<ClientCertificate>), Error> {
        let file = Path::new(&self.given);
        if !stdio::is_standard(file) && !file.exists() && !self.given.contains(['/', '.']) {
            return Ok((format!("{REVOKED}/{}", segment(&self.given)?), None));
        }
        let found = ClientCertificate::find(&read_file(file)?)
            .map_err(|why| Error::Usage(format!("{} {why}", file.display())))?;
        let sha256 = fingerprint(&found.der);
        let subject = visible(&found.subject);
        if found.is_ca {
            return Err(Error::Usage(format!(
                "{} has no client certificate: {subject} is a CA; to refuse its clients, remove it from <truststore>; if a client \
                 presents this certificate as its own, give its fingerprint instead: {sha256}",
                file.display()
            )));
        }
        Ok((format!("{REVOKED}/{sha256}"), Some(found)))
    }
}

pub(super) fn certificate(arguments: &CertificateArgs) -> Result<(), Error> {
    let (api, json) = arguments.common.connect()?;
    match &arguments.command {
        CertificateCommand::List => {
            let row = |it: RevokedCertificate| {
                [
                    it.sha256,
                    time(it.revoked_at),
                    it.revoked_by,
                    it.note.unwrap_or_default(),
                ]
            };
            let found = api.list(REVOKED, &[page_size(None)], None)?;
            output::print_list(
                json,
                &found,
                ["SHA-256", "REVOKED", "BY", "NOTE"],
                row,
                "no revoked certificates",
            )
        }
        CertificateCommand::Revoke { certificate, note } => {
            let (path, found) = certificate.find()?;
            let content = found
                .as_ref()
                .and_then(|it| signed_content(&it.der))
                .map(|content| fingerprint(&content));
            let query = [
                ("note", note.as_deref()),
                ("contentSha256", content.as_deref()),
            ];
            let answer = api.json(api.request(Method::PUT, &path).query(&query))?;
            let subject = found
                .map(|it| format!(" ({})", visible(&it.subject)))
                .unwrap_or_default();
            output::print(json, &answer, || {
                Ok(format!(
                    "revoked {}{subject}",
                    parse::<RevokedCertificate>(&answer)?.sha256
                ))
            })
        }
        CertificateCommand::Accept(certificate) => delete(
            &api,
            &certificate.find()?.0,
            "the certificate is accepted again",
            json,
        ),
    }
}
