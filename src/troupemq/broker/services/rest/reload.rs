//! Handles SIGHUP: reloads what can change in a running node, and logs what needs a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::sync::watch;
use troupemq_server::reload::ReloadStatus;

use crate::actor::ServerContext;
use crate::config::settings::OidcSettings;
use crate::config::{self, Config};
use crate::service::ServiceContext;
use troupemq_admin::rest::Access;

/// The settings that a reload applies, as `config check` names them.
const RELOADED: [&str; 4] = [API_AUTH, API_HOSTS, API_PROXIES, KEEP_ALIVE];
const API_AUTH: &str = "rest-api/auth/";
const API_OIDC: &str = "rest-api/auth/oidc/";
const API_HOSTS: &str = "rest-api/allowed-hosts/";
const API_PROXIES: &str = "rest-api/trusted-proxies/";
const KEEP_ALIVE: &str = "mqtt/keep-alive/";

/// Returns the settings that are in effect.
pub(super) fn start(context: &ServiceContext, access: Arc<Access>) -> watch::Receiver<Values> {
    let running = Arc::clone(context.config());
    let file: Option<PathBuf> = context.config_file().map(Path::to_owned);
    let node = Arc::clone(context.node());
    let (in_effect, receiver) = watch::channel(values(&running.render(), ""));
    let mut oidc = oidc_of(&running).cloned();
    let mut reloads = context.reloads();
    let mut status = ReloadStatus::new("config.xml at the last SIGHUP");
    actix_rt::spawn(context.stopping().run_until_cancelled_owned(async move {
        while reloads.changed().await.is_ok() {
            tracing::info!(
                "received SIGHUP; reloading credentials, keys, certificates and the files of extensions"
            );
            troupemq_server::reload::request();
            if let Some(file) = file.clone() {
                let running = Arc::clone(&running);
                let access = Arc::clone(&access);
                let node = Arc::clone(&node);
                let before = in_effect.borrow().clone();
                let previous = oidc.clone();
                let reloading = actix_rt::task::spawn_blocking(move || {
                    reload(&file, &running, &access, &node, &before, previous)
                });
                let reloaded = reloading.await.ok().flatten();
                status.set_refused(reloaded.is_none());
                if let Some((now, applied)) = reloaded {
                    in_effect.send_replace(now);
                    oidc = applied;
                }
            }
        }
    }));
    receiver
}

/// Setting names and their values, as `config check` prints them.
type Values = BTreeMap<String, String>;

/// Takes the settings that are in effect. Returns the new ones, or `None` if the file is invalid.
fn reload(
    file: &Path,
    running: &Config,
    access: &Access,
    node: &ServerContext,
    before: &Values,
    mut oidc: Option<OidcSettings>,
) -> Option<(Values, Option<OidcSettings>)> {
    let loaded = match crate::cli::sections::schema().load(file, config::process_env) {
        Ok(loaded) => loaded,
        Err(errors) => {
            errors
                .errors
                .iter()
                .for_each(|error| tracing::error!("{error}"));
            tracing::error!(
                file = %file.display(),
                "the configuration is invalid; keeping the running one"
            );
            return None;
        }
    };
    let mut in_effect = before.clone();
    let keeps_oidc = oidc_needs_restart(running, &loaded, oidc.as_ref());
    let mut apply = |prefix: &str| {
        let is_kept = |name: &str| keeps_oidc && name.starts_with(API_OIDC);
        in_effect.retain(|name, _| !name.starts_with(prefix) || is_kept(name));
        in_effect.extend(
            values(&loaded.render(), prefix)
                .into_iter()
                .filter(|(name, _)| !is_kept(name)),
        );
    };
    // Without its settings, a listener that is still open would serve loopback without a login.
    let api = &loaded.loaded.settings.rest_api;
    if api.enabled {
        let mut wanted = api.access.clone();
        if keeps_oidc {
            tracing::warn!(
                "the change of <oidc> needs a restart, because <jwt> has changed too; keeping the previous <oidc>"
            );
            wanted.oidc.clone_from(&oidc);
        } else {
            oidc.clone_from(&wanted.oidc);
        }
        if access.reload(wanted) {
            tracing::info!("reloaded the users, tokens and hosts of the REST API");
            apply(API_AUTH);
            apply(API_HOSTS);
            apply(API_PROXIES);
        }
    }
    reload_keep_alive(&loaded, node, before);
    apply(KEEP_ALIVE);
    let mut changed = changed_names(running, &loaded);
    // Secrets are masked in the text.
    let before = &running.loaded.settings;
    let now = &loaded.loaded.settings;
    for (section, differs) in [
        ("cluster", before.cluster != now.cluster),
        ("listeners", before.listeners != now.listeners),
    ] {
        if differs && !changed.iter().any(|name| name.starts_with(section)) {
            changed.push(section.to_owned());
        }
    }
    if changed.is_empty() {
        tracing::info!(
            file = %file.display(),
            "reloaded the configuration; no other setting has changed"
        );
    } else {
        tracing::warn!(
            settings = changed.join(", "),
            "reloaded the configuration; these changes need a restart"
        );
    }
    Some((in_effect, oidc))
}

fn oidc_of(config: &Config) -> Option<&OidcSettings> {
    config.loaded.settings.rest_api.access.oidc.as_ref()
}

/// Loading checks that no token is valid for both `<oidc>` and `<jwt>` of one file. A reload does
/// not apply `<jwt>`, so that check holds only if `<jwt>` is unchanged. Removing `<oidc>` is always
/// safe.
fn oidc_needs_restart(running: &Config, loaded: &Config, in_effect: Option<&OidcSettings>) -> bool {
    let [before, now] =
        [running, loaded].map(|config| &config.loaded.settings.security.authentication.jwt);
    // The URL of the key set is not part of those settings.
    let has_other_url = changed_names(running, loaded)
        .iter()
        .any(|name| name.contains("jwks-url"));
    (before != now || has_other_url) && oidc_of(loaded).is_some_and(|oidc| Some(oidc) != in_effect)
}

/// Applies `<mqtt><keep-alive>` to new connections, and logs the changes.
fn reload_keep_alive(config: &Config, node: &ServerContext, before: &Values) {
    // As at the start, a maximum that is out of range is replaced, and an unknown element is
    // ignored.
    for warning in config
        .loaded
        .warnings
        .iter()
        .filter(|warning| warning.path.starts_with("mqtt/keep-alive"))
    {
        tracing::warn!("{warning}");
    }
    node.set_keep_alive(&config.loaded.settings.mqtt.keep_alive);
    let now = values(&config.render(), KEEP_ALIVE);
    let names: BTreeSet<&String> = before
        .keys()
        .filter(|name| name.starts_with(KEEP_ALIVE))
        .chain(now.keys())
        .collect();
    for name in names {
        let [old, new] =
            [before, &now].map(|values| values.get(name).map_or("none", String::as_str));
        if old != new {
            tracing::info!("reloaded {name}: changed from {old} to {new} for new connections");
        }
    }
}

fn values(text: &str, prefix: &str) -> Values {
    let selected = settings(text)
        .into_iter()
        .filter(|(name, _)| name.starts_with(prefix));
    selected
        .map(|(name, values)| (name, values.join(", ")))
        .collect()
}

/// The names of the settings that differ, as `config check` prints them, and are not reloaded.
fn changed_names(running: &Config, loaded: &Config) -> Vec<String> {
    let texts = [running.render(), loaded.render()];
    let [before, now] = texts.each_ref().map(|text| settings(text));
    let mut names: Vec<String> = before
        .keys()
        .chain(now.keys())
        .filter(|name| before.get(*name) != now.get(*name))
        .cloned()
        .chain(running.changed_secrets(loaded).map(str::to_owned))
        .collect();
    names.retain(|name| !RELOADED.iter().any(|prefix| name.starts_with(prefix)));
    names.sort_unstable();
    names.dedup();
    names
}

/// The values of each `heading/name`. Lines of a heading are indented. The files of extensions come
/// last and are left out, because their connectors reload them.
fn settings(text: &str) -> BTreeMap<String, Vec<&str>> {
    let mut settings = BTreeMap::<String, Vec<&str>>::new();
    let mut heading = "";
    for line in text.lines() {
        match line
            .strip_prefix(' ')
            .and_then(|line| line.trim().split_once(' '))
        {
            Some(("file", _)) => break,
            Some((name, value)) => settings
                .entry(format!("{heading}/{name}"))
                .or_default()
                .push(value.trim()),
            None if line.starts_with(' ') => {}
            None => heading = line,
        }
    }
    settings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_oidc_needs_a_restart_if_jwt_has_changed() {
        let config = |devices: &str, api: Option<&str>| {
            let issuer = "<issuer>https://login.example</issuer>";
            let oidc = |id: &str| {
                format!(
                    "<auth><oidc>{issuer}<client-id>{id}</client-id><viewer>v</viewer></oidc></auth>"
                )
            };
            let auth = api.map(oidc).unwrap_or_default();
            let secret = "0123456789abcdef".repeat(4);
            let xml = format!(
                "<hivemq><listeners><tcp-listener><port>1883</port><bind-address>127.0.0.1</bind-address></tcp-listener></listeners>\
                 <rest-api><enabled>true</enabled><listeners><http/></listeners>{auth}</rest-api><security><authentication><jwt>\
                 <secret>{secret}</secret>{issuer}<audience>{devices}</audience></jwt></authentication></security></hivemq>"
            );
            crate::cli::sections::schema()
                .parse(xml.as_bytes(), "c.xml", &|_| None)
                .unwrap()
        };
        let running = config("mq", Some("api"));
        for (devices, api, expected) in [
            ("new", Some("mq"), true),
            ("mq", Some("new"), false),
            ("new", Some("api"), false),
            ("new", None, false),
        ] {
            assert_eq!(
                oidc_needs_restart(&running, &config(devices, api), oidc_of(&running)),
                expected,
                "{devices} {api:?}"
            );
        }
    }

    #[test]
    fn a_change_in_the_masked_part_of_a_url_is_named() {
        let config = |tenant: &str| {
            let xml = format!(
                "<hivemq><security><authentication><jwt><jwks-url>https://login.example/{tenant}/keys</jwks-url>\
                 <issuer>i</issuer><audience>mq</audience></jwt></authentication></security></hivemq>"
            );
            crate::cli::sections::schema()
                .parse(xml.as_bytes(), "c.xml", &|_| None)
                .unwrap()
        };
        assert_eq!(changed_names(&config("a"), &config("a")), [""; 0]);
        assert_eq!(
            changed_names(&config("a"), &config("b")),
            ["security/authentication/jwt/jwks-url"]
        );
    }

    #[test]
    fn only_changes_that_are_not_reloaded_are_named() {
        let config = |size: u32, user: &str| {
            let xml = format!(
                "<hivemq><listeners><tcp-listener><port>1883</port><bind-address>127.0.0.1</bind-address></tcp-listener></listeners>\
                 <mqtt><queued-messages><max-queue-size>{size}</max-queue-size></queued-messages></mqtt><rest-api><enabled>true\
                 </enabled><auth><users><user><name>{user}</name><password>p</password></user></users></auth>\
                 <trusted-proxies><proxy>10.0.0.{size}</proxy></trusted-proxies></rest-api></hivemq>"
            );
            crate::cli::sections::schema()
                .parse(xml.as_bytes(), "c.xml", &|_| None)
                .unwrap()
        };
        assert_eq!(changed_names(&config(5, "ann"), &config(5, "bob")), [""; 0]);
        assert_eq!(
            changed_names(&config(5, "ann"), &config(6, "ann")),
            ["mqtt/queued-messages/max-queue-size"]
        );
    }
}
