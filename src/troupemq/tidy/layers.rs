//! Checks the layer order inside crates: a module imports only from lower layers.

use super::source::{self, Source};

/// Lowest first. Modules in one layer may import each other. A subfolder can be in a lower layer
/// than the rest of its folder.
const ACTOR: &[&str] = &[
    "memory/buffers",
    "mailbox",
    "flow findings",
    "auth",
    "context auth/state memory/state order/state retained/state supervisor/state",
    "auth/enforce memory",
    "publish order retained/limits retained/barrier",
    "worker queue retained",
    "supervisor",
    "shared",
    "client",
    "control",
    "mod",
];
const REPLICA: &[&str] = &[
    "footprint format/damaged ids message since",
    "meta",
    "records",
    "due presence rules",
    "payloads",
    "queues",
    "sessions",
    "retained",
    "outbox",
    "channel access",
    "command event format",
    "large_payload",
    "broadcast time",
    "state",
    "backup format/backup_item format/routing_time",
    "apply",
    "mod",
];
const CLUSTER: &[&str] = &[
    "env",
    "protocol",
    "settings hooks error status",
    "raft",
    "transport",
    "visibility",
    "group",
    "shard",
    "state",
    "leadership",
    "membership",
    "tasks",
    "start handle lib",
];
/// Lower crates, which `cluster/lib.rs` imports under these names.
const BELOW_CLUSTER: &[&str] = &[
    "config",
    "fault_injection",
    "mqtt",
    "replica",
    "storage",
    "telemetry",
    "warn_limited",
];

#[test]
fn actor_folders_import_only_from_lower_layers() {
    check("server/actor", "crate::actor::", ACTOR, &[]);
}

#[test]
fn client_actor_folders_import_only_from_lower_layers() {
    let layers = [
        "assigned_id buffers timer",
        "authorization diagnosis event_log reauthorize",
        "write",
        "deferred inbound",
        "outbound",
        "subscribe",
        "close",
        "connect",
        "read",
        "grammar",
        "effects inbox",
        "io",
        "mod",
    ];
    // Each part adds methods to `Client`.
    check(
        "server/actor/client",
        "crate::actor::client::",
        &layers,
        &["Client"],
    );
}

#[test]
fn replica_folders_import_only_from_lower_layers() {
    check("core/replica", "crate::replica::", REPLICA, &[]);
}

#[test]
fn cluster_folders_import_only_from_lower_layers() {
    check("cluster", "crate::", CLUSTER, BELOW_CLUSTER);
}

#[test]
fn imports_are_found_in_paths_and_in_lists() {
    let code = "use crate::{a::{X, Y}, b}; use super::super::c::Z; use super::own; fn f() { crate::d::g() }";
    assert_eq!(imported(code, "crate::"), ["a", "b", "d"]);
    assert_eq!(imported(code, "super::super::"), ["c"]);
}

#[test]
fn storage_folders_import_only_from_lower_layers() {
    let layers = [
        "interface",
        "memory",
        "engine",
        "wal",
        "file_log",
        "file_state",
        "directory",
        "store migrate",
        "offline",
        "lib",
    ];
    check("storage", "crate::", &layers, &["telemetry"]);
}

#[test]
fn session_folders_import_only_from_lower_layers() {
    let layers = [
        "mount authorization",
        "auth",
        "interface",
        "kubemq",
        "limits",
        "outbound",
        "handshake",
        "connection",
        "machine lib",
    ];
    check(
        "session",
        "crate::",
        &layers,
        &["config", "lazy_box", "mqtt", "signal"],
    );
}

#[test]
fn load_folders_import_only_from_lower_layers() {
    let layers = [
        "failure limits",
        "measure",
        "report",
        "net",
        "plan",
        "worker",
        "traffic",
        "scene lib",
    ];
    check("load", "crate::", &layers, &["mqtt"]);
}

#[test]
fn the_admin_service_imports_only_the_types_of_the_rest_api() {
    for Source { path, lines } in source::production("admin/service") {
        let code: String = lines.iter().map(|(_, line)| line.as_str()).collect();
        let mut wrong = imported(&code, "crate::rest::");
        wrong.retain(|name| !["ApiError", "model"].contains(name));
        assert!(wrong.is_empty(), "{} imports {wrong:?}", path.display());
    }
}

fn check(folder: &str, prefix: &str, layers: &[&str], below: &[&str]) {
    let layer = |name: &str| {
        layers.iter().position(|layer| {
            layer
                .split(' ')
                .any(|module| module.replace('/', "_") == name)
        })
    };
    let modules = layers.iter().flat_map(|layer| layer.split(' '));
    let subfolders: Vec<&str> = modules.filter(|module| module.contains('/')).collect();
    let mut wrong = Vec::new();
    for Source { path, lines } in source::production(folder) {
        let inside = path.strip_prefix(folder).unwrap().with_extension("");
        let modules: Vec<&str> = inside.iter().map(|part| part.to_str().unwrap()).collect();
        let own = layer(&modules[..modules.len().min(2)].join("_"))
            .or(layer(modules[0]))
            .unwrap_or_else(|| panic!("{} is in no layer", path.display()));
        if own == layers.len() - 1 {
            continue;
        }
        let code: String = lines.iter().map(|(_, line)| line.as_str()).collect();
        // A visibility is no import.
        let mut code = code.replace("pub(in crate::", "pub(in ");
        for subfolder in &subfolders {
            code = code.replace(&subfolder.replace('/', "::"), &subfolder.replace('/', "_"));
        }
        let to_top = "super::".repeat(modules.iter().filter(|&&module| module != "mod").count());
        for name in [prefix, &to_top]
            .iter()
            .flat_map(|prefix| imported(&code, prefix))
        {
            // A name that is in no layer is a re-export of the top module.
            if !below.contains(&name) && layer(name).is_none_or(|used| used > own) {
                wrong.push(format!("{} imports {name}", path.display()));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The first segment of each path that follows `prefix`.
fn imported<'a>(code: &'a str, prefix: &str) -> Vec<&'a str> {
    let segment = |text: &'a str| {
        text.trim_start()
            .split(|c: char| !c.is_alphanumeric() && c != '_')
            .next()
            .unwrap_or_default()
    };
    let mut names = Vec::new();
    for rest in code.split(prefix).skip(1) {
        names.push(segment(rest));
        let mut depth = 0;
        for (at, character) in rest.char_indices() {
            depth += i32::from(character == '{') - i32::from(character == '}');
            match (depth, character) {
                (..=0, _) => break,
                (1, '{' | ',') => names.push(segment(&rest[at + 1..])),
                _ => {}
            }
        }
    }
    names.retain(|name| !name.is_empty());
    names
}
