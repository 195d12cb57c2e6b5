//! Serves the console's page shell and its files. They hold no data, so they need no login.

use std::collections::HashMap;
use std::future::{Ready, ready};
use std::io::Write;
use std::sync::LazyLock;

use actix_web::http::header::{self, AcceptEncoding, Encoding, EntityTag, IfNoneMatch};
use actix_web::web::{self, Path, ServiceConfig};
use actix_web::{HttpMessage, HttpRequest, HttpResponse, guard};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use maud::{DOCTYPE, Html, html};

/// Only this origin's files run, and Trusted Types make the browser refuse any string as markup.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; \
    trusted-types 'none'";

macro_rules! assets {
    ($($name:literal),* $(,)?) => { &[$(($name, include_str!(concat!("assets/", $name)))),*] };
}

const ASSETS: &[(&str, &str)] = assets![
    "access.js",
    "actions.js",
    "api.js",
    "chart.js",
    "confirm.js",
    "connect.js",
    "console.css",
    "csv.js",
    "diagnosis.js",
    "dom.js",
    "format.js",
    "health.js",
    "icon.svg",
    "login.js",
    "main.js",
    "menu.js",
    "table.js",
    "widgets.js",
    "pages/abandoned.js",
    "pages/audit.js",
    "pages/backups.js",
    "pages/bans.js",
    "pages/busiest.js",
    "pages/certificates.js",
    "pages/channels.js",
    "pages/client.js",
    "pages/clients.js",
    "pages/connectors.js",
    "pages/diagnostics.js",
    "pages/failovers.js",
    "pages/findings.js",
    "pages/node.js",
    "pages/nodes.js",
    "pages/overview.js",
    "pages/publish.js",
    "pages/retained.js",
    "pages/roles.js",
    "pages/search.js",
    "pages/shared.js",
    "pages/subscriptions.js",
    "pages/traces.js",
    "pages/undelivered.js",
    "pages/users.js",
];

/// The files by their path below `/console/`. They are compressed when the console is first opened.
static FILES: LazyLock<HashMap<String, File>> = LazyLock::new(|| {
    let asset = |(name, text): &(&str, &'static str)| {
        (
            format!("assets/{name}"),
            File::new(name, Bytes::from_static(text.as_bytes())),
        )
    };
    ASSETS
        .iter()
        .map(asset)
        .chain([(
            String::new(),
            File::new("index.html", shell().into_string().into()),
        )])
        .collect()
});

struct File {
    content_type: &'static str,
    plain: Bytes,
    gzip: Option<Bytes>,
    tag: EntityTag,
}

impl File {
    fn new(name: &str, plain: Bytes) -> Self {
        let content_type = match name.rsplit('.').next() {
            Some("js") => "text/javascript; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            Some("svg") => "image/svg+xml",
            _ => "text/html; charset=utf-8",
        };
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        let gzip = encoder
            .write_all(&plain)
            .and_then(|()| encoder.finish())
            .ok()
            .map(Bytes::from);
        let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &plain);
        let tag = digest
            .as_ref()
            .iter()
            .take(8)
            .fold(0_u64, |tag, byte| (tag << 8) | u64::from(*byte));
        Self {
            content_type,
            plain,
            gzip,
            tag: EntityTag::new_weak(format!("{tag:x}")),
        }
    }
}

pub(super) fn configure(routes: &mut ServiceConfig) {
    let read = || web::route().guard(guard::Any(guard::Get()).or(guard::Head()));
    routes.service(web::resource("/console").route(read().to(redirect)));
    routes.service(web::resource("/console/{file:.*}").route(read().to(serve)));
}

/// All addresses are relative, so that the console works under a reverse proxy's path prefix.
pub(crate) fn redirect() -> Ready<HttpResponse> {
    ready(
        HttpResponse::Found()
            .insert_header((header::LOCATION, "console/"))
            .finish(),
    )
}

async fn serve(request: HttpRequest, path: Path<String>) -> HttpResponse {
    let Some(file) = FILES.get(path.as_str()) else {
        return HttpResponse::NotFound()
            .content_type("text/plain; charset=utf-8")
            .body("Not found. The console is at /console/.\n");
    };
    let is_cached = matches!(request.get_header(), Some(IfNoneMatch::Items(tags)) if tags.iter().any(|tag| tag.weak_eq(&file.tag)));
    let mut response = if is_cached {
        HttpResponse::NotModified()
    } else {
        HttpResponse::Ok()
    };
    // The browser asks again each time, so that it never mixes the files of two releases.
    response
        .insert_header((header::CACHE_CONTROL, "no-cache"))
        .insert_header(header::ETag(file.tag.clone()));
    response
        .insert_header((header::VARY, "Accept-Encoding"))
        .insert_header((header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY));
    if is_cached {
        return response.finish();
    }
    response.content_type(file.content_type);
    let offered = [Encoding::gzip(), Encoding::identity()];
    let chosen = request
        .get_header::<AcceptEncoding>()
        .and_then(|accepted| accepted.negotiate(offered.iter()));
    match &file.gzip {
        Some(gzip) if chosen == Some(Encoding::gzip()) => response
            .insert_header((header::CONTENT_ENCODING, "gzip"))
            .body(gzip.clone()),
        _ => response.body(file.plain.clone()),
    }
}

fn shell() -> Html {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { "TroupeMQ" }
                link rel="icon" href="assets/icon.svg";
                link rel="stylesheet" href="assets/console.css";
                script type="module" src="assets/main.js" {}
                @for module in ["api", "csv", "dom", "format", "health", "login", "menu", "table", "widgets"] {
                    link rel="modulepreload" href={ "assets/" (module) ".js" };
                }
            }
            body {
                a id="skip" href="#main" { "Skip to the content" }
                header id="top" {
                    a id="brand" href="#/overview" { img src="assets/icon.svg" alt="" width="22" height="22"; "TroupeMQ" }
                    div id="health" {}
                    form id="search" role="search" {
                        input name="text" type="search" aria-label="Search" placeholder="Client id or topic" required
                            autocomplete="off" autocapitalize="none" spellcheck="false";
                    }
                    button id="menu" aria-expanded="false" aria-controls="side" { "Menu" }
                }
                div id="side" {
                    nav id="navigation" aria-label="Console" {}
                    footer class="actions" {
                        div id="account" {}
                        button id="theme" { "Theme" }
                        span { "Version " (env!("CARGO_PKG_VERSION")) ", " a href="../api/v1/openapi.json" { "API" } ", " a href="../status" { "status" } }
                    }
                }
                main id="main" tabindex="-1" {
                    p class="empty" { "Loading… If this stays, allow JavaScript or update the browser." }
                }
                div id="toast" role="status" {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use actix_web::http::StatusCode;
    use actix_web::test::{self, TestRequest};

    use super::*;

    #[test]
    fn every_import_is_served() {
        let import =
            regex::Regex::new(r#"(?m)(?:^import [^;]*? from |=>\s+import\()"([^"]+)""#).unwrap();
        for (name, text) in ASSETS {
            for found in import.captures_iter(text) {
                let target = url::Url::parse(&format!("http://console/assets/{name}"))
                    .unwrap()
                    .join(&found[1])
                    .unwrap();
                assert!(
                    target.host_str() == Some("console") && FILES.contains_key(&target.path()[1..]),
                    "{name}: {target}"
                );
            }
        }
    }

    #[actix_web::test]
    async fn files_are_compressed_on_request_and_not_sent_twice() {
        let app = test::init_service(actix_web::App::new().configure(configure)).await;
        let get = |path: &str, header| {
            TestRequest::get()
                .uri(path)
                .insert_header(header)
                .to_request()
        };
        let plain =
            test::call_service(&app, get("/console/", ("Accept-Encoding", "gzip;q=0"))).await;
        assert!(!plain.headers().contains_key(header::CONTENT_ENCODING));
        assert_eq!(
            plain
                .headers()
                .get(header::CONTENT_SECURITY_POLICY)
                .unwrap(),
            CONTENT_SECURITY_POLICY
        );
        let packed =
            test::call_service(&app, get("/console/", ("Accept-Encoding", "gzip, br"))).await;
        assert_eq!(
            packed.headers().get(header::CONTENT_ENCODING).unwrap(),
            "gzip"
        );
        let tag = plain.headers().get(header::ETAG).unwrap().to_str().unwrap();
        for (path, status) in [
            ("/console/", StatusCode::NOT_MODIFIED),
            ("/console/assets/main.js", StatusCode::OK),
            ("/console/assets/../mod.rs", StatusCode::NOT_FOUND),
            ("/console", StatusCode::FOUND),
        ] {
            assert_eq!(
                test::call_service(&app, get(path, ("If-None-Match", tag)))
                    .await
                    .status(),
                status,
                "{path}"
            );
        }
    }
}
