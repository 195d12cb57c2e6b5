//! The HTTP listeners: `<http>`, `<prometheus>`, `<rest-api>`, `<health-api>` and
//! `<control-center>`.
//!
//! `<prometheus>` holds what HiveMQ's Prometheus extension reads from its own file. Metrics and
//! health need no login, so all listeners bind to loopback by default.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::listeners::Names;
use super::{NO_EFFECT, environment};
use crate::render::Summary;
use crate::schema::{Rule, Section, View};
use crate::{Level, Settings};

#[derive(Debug, Clone, PartialEq)]
pub struct HttpListenerSettings {
    pub kind: HttpListenerKind,
    /// For example `http-listener-8080`.
    pub name: String,
    pub bind_address: IpAddr,
    /// 0 selects any free port.
    pub port: u16,
    /// Where a metrics-only listener serves metrics, in addition to `/` and `/metrics`.
    pub metric_path: String,
}

/// The element that configured an HTTP listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HttpListenerKind {
    /// `<http>`: metrics and health on one port.
    Http,
    RestApi,
    /// `<health-api>`: health only.
    HealthApi,
    ControlCenter,
    /// `<prometheus>`: metrics only, like HiveMQ's Prometheus extension.
    Metrics,
}

const METRIC_PATH: &str = "/metrics";
const REST_API_PORT: u16 = 8888;

const NO_HTTPS: &str =
    "this port is not opened; the web console is served by <rest-api>, which has HTTPS listeners";

pub(super) fn section() -> Section {
    let prometheus = [
        Rule::flag(
            "prometheus/enabled",
            true,
            "Opens a metrics-only port, if `<prometheus>` is present.",
        ),
        port("prometheus", 9399),
        bind_address("prometheus"),
        Rule::word(
            "prometheus/metric-path",
            "A path that serves metrics, in addition to `/metrics` and `/`.",
        )
        .default(METRIC_PATH),
    ];
    let rest_api = [
        Rule::group(
            "rest-api",
            "The REST API and the web console. The next chapter has HTTPS and access control.",
        ),
        Rule::flag("rest-api/enabled", false, "Opens the REST API's listeners."),
    ];
    let health_api = [Rule::flag(
        "health-api/enabled",
        false,
        "Opens listeners that serve HiveMQ's health paths only.",
    )];
    let control_center = [
        Rule::group("control-center", "HiveMQ's control center.")
            .notice(
                Level::Warning,
                "its listeners serve metrics and health only; enable <rest-api> for the web console",
            )
            .when("control-center/enabled"),
        Rule::flag(
            "control-center/enabled",
            true,
            "Opens the control center's listeners.",
        ),
        Rule::any("control-center/users", "The control center's users.")
            .notice(Level::Warning, NO_EFFECT)
            .when("control-center/enabled"),
        https("control-center").when("control-center/enabled"),
    ];
    let intro = "HTTP listeners serve metrics, health and the status page. These need no login, so listeners bind to loopback unless \
                 `bind-address` says otherwise. Without a listener, HTTP is off.";
    Section::new("", "HTTP", intro)
        .rules([port("http", 8080), bind_address("http"), name("http")])
        .rules(prometheus)
        .rules(rest_api.map(Rule::hivemq))
        .rules(api_listener("rest-api", REST_API_PORT))
        .rules(health_api.map(Rule::hivemq))
        .rules(api_listener("health-api", 8889))
        .rules(control_center.map(Rule::hivemq))
        .rules(api_listener("control-center", 8080))
        .examples(EXAMPLE, MISTAKES)
        .prints(print)
}

fn api_listener(api: &str, default_port: u16) -> [Rule; 4] {
    let listener = &format!("{api}/listeners/http");
    let group = Rule::group(listener, "An HTTP listener.")
        .repeated()
        .if_absent("none");
    [
        group,
        port(listener, default_port),
        bind_address(listener),
        name(listener),
    ]
    .map(Rule::hivemq)
}

fn https(api: &str) -> Rule {
    Rule::any(&format!("{api}/listeners/https"), "An HTTPS listener.")
        .repeated()
        .notice(Level::Warning, NO_HTTPS)
}

fn port(listener: &str, default: u16) -> Rule {
    Rule::port(
        &format!("{listener}/port"),
        "The port. 0 selects any free port.",
    )
    .default(default)
}

fn bind_address(listener: &str) -> Rule {
    Rule::address(
        &format!("{listener}/bind-address"),
        "127.0.0.1",
        "The local address to listen on.",
    )
}

fn name(listener: &str) -> Rule {
    Rule::word(&format!("{listener}/name"), "The name in logs and metrics.")
        .if_absent("`http-listener-` and the port")
}

pub(super) fn read(root: &View<'_>) -> Vec<HttpListenerSettings> {
    let mut views: Vec<_> = root
        .all("http")
        .into_iter()
        .map(|view| (view, HttpListenerKind::Http))
        .collect();
    for (api, kind) in [
        ("rest-api", HttpListenerKind::RestApi),
        ("health-api", HttpListenerKind::HealthApi),
        ("control-center", HttpListenerKind::ControlCenter),
    ] {
        let api = root.at(api);
        if !api.exists() || !api.flag("enabled") {
            continue;
        }
        let listeners = api.at("listeners");
        if kind != HttpListenerKind::ControlCenter && !listeners.has_children() {
            api.warning(
                "is enabled but has no listener; add <listeners><http><port>..</port></http></listeners>",
            );
        }
        views.extend(listeners.all("http").into_iter().map(|view| (view, kind)));
    }

    let mut names = Names::default();
    let mut settings = Vec::new();
    for (view, kind) in views {
        let bind_address = view.address("bind-address");
        let port = view.get("port");
        let name = names.unique(&view, format!("http-listener-{port}"));
        view.listens_on(bind_address, port);
        settings.push(HttpListenerSettings {
            kind,
            name,
            bind_address,
            port,
            metric_path: METRIC_PATH.to_owned(),
        });
    }
    settings.extend(prometheus(&root.at("prometheus")));
    settings.extend(rest_api_from_environment(&root.at("rest-api")));
    settings
}

fn prometheus(view: &View<'_>) -> Option<HttpListenerSettings> {
    if !view.exists() || !view.flag("enabled") {
        return None;
    }
    let path = view.word("metric-path").unwrap_or_default();
    if !path.starts_with('/')
        || !path
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "/-._~".contains(c))
    {
        view.at("metric-path")
            .invalid(
                "a path that starts with / and contains only letters, digits and /-._~, such as /metrics",
            );
    }
    let bind_address = view.address("bind-address");
    let port = view.get("port");
    view.listens_on(bind_address, port);
    let name = format!("prometheus-listener-{port}");
    let metric_path = path.to_owned();
    Some(HttpListenerSettings {
        kind: HttpListenerKind::Metrics,
        name,
        bind_address,
        port,
        metric_path,
    })
}

/// Opens the REST API port of HiveMQ's image, unless the file has a `<rest-api>` element.
fn rest_api_from_environment(view: &View<'_>) -> Option<HttpListenerSettings> {
    let variable = environment::REST_API_ENABLED;
    if variable.flag(view) != Some(true) || view.exists() {
        return None;
    }
    let bind_address = Ipv4Addr::UNSPECIFIED.into();
    let port = REST_API_PORT;
    let message = format!(
        "port {port} has no TLS, and other machines need the node's own token; add <rest-api> with HTTPS and users"
    );
    variable.report(view, Level::Warning, &message);
    view.listens_on(bind_address, port);
    let name = format!("http-listener-{port}");
    let metric_path = METRIC_PATH.to_owned();
    Some(HttpListenerSettings {
        kind: HttpListenerKind::RestApi,
        name,
        bind_address,
        port,
        metric_path,
    })
}

fn print(settings: &Settings, out: &mut Summary) {
    out.heading("http");
    if settings.http.is_empty() {
        out.line("listeners", "none: metrics and health are off");
    }
    for listener in &settings.http {
        let (purpose, path) = match listener.kind {
            HttpListenerKind::Http => ("metrics and health", ""),
            HttpListenerKind::RestApi => ("rest-api", ""),
            HttpListenerKind::HealthApi => ("health-api, health alone,", ""),
            HttpListenerKind::ControlCenter => ("control-center", ""),
            HttpListenerKind::Metrics => ("metrics", listener.metric_path.as_str()),
        };
        let address = SocketAddr::new(listener.bind_address, listener.port);
        out.line(&listener.name, format_args!("{purpose} on {address}{path}"));
    }
}

const EXAMPLE: &str = "\
<http>
  <port>8080</port>
  <bind-address>127.0.0.1</bind-address>
</http>";

const MISTAKES: &[&str] = &[
    "<http><port>8080</port><bind-address>*</bind-address></http>",
    "<http><port>1883</port></http>",
    "<rest-api><enabled>true</enabled><listeners><https><port>8888</port></https></listeners></rest-api>",
];
