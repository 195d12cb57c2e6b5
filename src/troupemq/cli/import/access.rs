//! Converts the options that decide who may connect and what they may do.

use super::listeners::Listener;
use super::mount_point;
use super::output::Output;
use super::source::{Options, Source};
use super::xml::Xml;
use crate::config::Level;

const ADMITS_NOBODY: &str = "no client can log in on this listener, as in Mosquitto 2; add password_file, or require_certificate with use_identity_as_username; \
                             `allow_anonymous true`, the default of Mosquitto 1, admits clients without a login";

/// The security options of one listener.
#[derive(Clone, Default, PartialEq)]
struct Policy {
    password_file: Option<String>,
    acl_file: Option<String>,
    allow_anonymous: Option<bool>,
    use_identity: bool,
    username_as_client_id: bool,
    client_id_prefix: Option<String>,
}

impl Policy {
    /// Takes the options from `options`, and those that it lacks from `self`.
    fn with(&self, options: &mut Options, output: &mut Output) -> Self {
        let password_file = copy_file(
            self.password_file.clone(),
            "password_file",
            "passwd",
            options,
            output,
        );
        let acl_file = copy_file(self.acl_file.clone(), "acl_file", "acl", options, output);
        let general = options.flag("allow_anonymous", output);
        Self {
            password_file,
            acl_file,
            allow_anonymous: options
                .flag("listener_allow_anonymous", output)
                .or(general)
                .or(self.allow_anonymous),
            ..self.clone()
        }
    }

    fn is_open(&self) -> bool {
        *self
            == Self {
                allow_anonymous: Some(true),
                ..Self::default()
            }
    }

    fn xml(&self, listeners: &[&str]) -> Xml {
        let mut xml = Xml::with(
            "policy",
            listeners
                .iter()
                .map(|name| Xml::text("listener-name", name)),
        );
        xml.set_some("password-file", self.password_file.as_ref());
        xml.set_some("acl-file", self.acl_file.as_ref());
        // Without an ACL file, Mosquitto allows every topic.
        let has_login = self.password_file.is_some() || self.use_identity;
        xml.set_some(
            "without-permissions",
            (has_login && self.acl_file.is_none()).then_some("ALL"),
        );
        xml.set("allow-anonymous", self.allow_anonymous.unwrap_or_default());
        xml.set_some(
            "use-identity-as-username",
            self.use_identity.then_some(true),
        );
        xml.set_some(
            "use-username-as-clientid",
            self.username_as_client_id.then_some(true),
        );
        xml.set_some("client-id-prefix", self.client_id_prefix.as_ref());
        xml.set_some(
            "reload-on-sighup-only",
            (self.password_file.is_some() || self.acl_file.is_some()).then_some(true),
        );
        xml
    }
}

/// Copies the file that `option` or its plugin names, and returns the copy's name, or else
/// `inherited`.
fn copy_file(
    inherited: Option<String>,
    option: &str,
    stem: &str,
    options: &mut Options,
    output: &mut Output,
) -> Option<String> {
    let plugin_option = format!("plugin_opt_{option}");
    let of_plugins = options.take_all(&[plugin_option.as_str()]);
    let mut file = inherited;
    for line in options.take(&[option]).into_iter().chain(of_plugins) {
        let Some(copy) = output.copy(&line, stem) else {
            continue;
        };
        if *file.get_or_insert_with(|| copy.clone()) != copy {
            output.block(
                &line,
                "a listener can have only one password file and one ACL file; merge the files",
            );
        }
    }
    file
}

/// Returns the `<policy>` elements. A broker that is open to everybody needs none.
pub(super) fn convert(
    source: &mut Source,
    listeners: &[Listener],
    root: &mut Xml,
    output: &mut Output,
) -> Vec<Xml> {
    let client_id_prefix = source
        .global
        .take(&["clientid_prefixes"])
        .map(|line| line.value)
        .filter(|prefix| !prefix.is_empty());
    let mut global = Policy {
        client_id_prefix,
        ..Policy::default()
    }
    .with(&mut source.global, output);
    if listeners.iter().any(|listener| listener.implicit) {
        global = global.with(&mut source.default_listener, output);
        global.allow_anonymous.get_or_insert(true);
    }
    let mut groups: Vec<(Policy, Vec<&str>)> = Vec::new();
    for listener in listeners {
        let options = listener.options(source);
        let mut policy = global.with(options, output);
        if let Some(line) = &listener.mount_point {
            policy.acl_file = policy
                .acl_file
                .map(|name| mount_point::convert_acl(line, name, output));
        }
        policy.allow_anonymous.get_or_insert(false);
        policy.username_as_client_id = options
            .flag("use_username_as_clientid", output)
            .unwrap_or_default();
        if listener.requires_certificate {
            policy.use_identity = options
                .flag("use_identity_as_username", output)
                .unwrap_or_default();
        }
        let admits_nobody = policy.allow_anonymous != Some(true)
            && policy.password_file.is_none()
            && !policy.use_identity;
        if let Some(head) = listener
            .head
            .as_ref()
            .filter(|_| admits_nobody && !output.has_errors())
        {
            output.report(head.diagnostic(Level::Warning, ADMITS_NOBODY));
        }
        let own = listener.sockets.iter().map(|(name, _)| name.as_str());
        match groups.iter_mut().find(|(known, _)| *known == policy) {
            Some((_, names)) => names.extend(own),
            None => groups.push((policy, own.collect())),
        }
    }
    match groups.as_slice() {
        [(policy, _)] if policy.is_open() => {
            root.set("security/allow-anonymous/enabled", true);
            Vec::new()
        }
        [(policy, _)] => vec![policy.xml(&[])],
        _ => groups
            .iter()
            .map(|(policy, names)| policy.xml(names))
            .collect(),
    }
}
