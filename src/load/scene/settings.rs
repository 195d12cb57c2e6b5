//! The options of a run, as its result records them. A result is meant to be shared, so it has no
//! credentials or file paths.

use std::time::Duration;

use serde_json::{Map, Value, json};

use crate::{Common, ConnectPace, FleetPlan, Plan, Scene, TargetPlan};

pub(super) fn of_target(target: &TargetPlan) -> Map<String, Value> {
    let tls = target.tls.as_ref();
    // The query may contain a token.
    let websocket = target
        .websocket
        .as_deref()
        .and_then(|path| path.split('?').next());
    let settings = [
        ("servers", json!(target.servers)),
        ("mqtt", json!(target.version.name())),
        ("tls", json!(tls.is_some())),
        ("tls_resume", json!(tls.is_some_and(|tls| tls.resume))),
        ("tls_insecure", json!(tls.is_some_and(|tls| tls.insecure))),
        (
            "client_certificate",
            json!(tls.is_some_and(|tls| tls.identity.is_some())),
        ),
        ("websocket", json!(websocket)),
        (
            "login",
            json!(target.username.is_some() || target.password.is_some()),
        ),
        ("keep_alive_s", json!(target.keep_alive)),
        (
            "connect_timeout_s",
            json!(target.connect_timeout.as_secs_f64()),
        ),
        (
            "source_addresses",
            json!((!target.sources.is_empty()).then_some(target.sources.len())),
        ),
    ];
    settings
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}

fn of_run(target: &TargetPlan, common: &Common) -> Map<String, Value> {
    let mut map = of_target(target);
    let mut add = |name: &str, value: Value| _ = map.insert(name.to_owned(), value);
    add("threads", json!(common.threads));
    add("interval_ms", json!(common.slice.as_millis()));
    add("client_id", json!(common.client_id));
    add("topic", json!(common.topic));
    map
}

pub(super) fn of_fleet(plan: &FleetPlan) -> Map<String, Value> {
    let mut map = of_run(&plan.target, &plan.common);
    let mut add = |name: &str, value: Value| _ = map.insert(name.to_owned(), value);
    add("devices", json!(plan.devices));
    add("device_logins", json!(!plan.logins.is_empty()));
    add("rate", json!(plan.rate));
    add("command_rate", json!(plan.command_rate));
    add("backends", json!(plan.backends));
    add("shared", json!(plan.shared));
    add("dashboards", json!(plan.dashboards));
    add("qos", json!(plan.qos as u8));
    add("payload_bytes", json!(plan.payload_bytes));
    add("pause_s", json!(plan.pause.as_secs_f64()));
    add("duration_s", json!(plan.duration.as_secs_f64()));
    add("drain_s", json!(plan.drain.as_secs_f64()));
    map
}

pub(super) fn of_plan(plan: &Plan) -> Map<String, Value> {
    let mut map = of_run(&plan.target, &plan.common);
    let mut add = |name: &str, value: Value| _ = map.insert(name.to_owned(), value);
    let seconds = |time: Duration| json!(time.as_secs_f64());
    match &plan.scene {
        Scene::Connect(scene) => {
            add("clients", json!(scene.clients));
            let (name, value) = match scene.pace {
                ConnectPace::Handshakes(count) => ("handshakes", json!(count)),
                ConnectPace::Rate(rate) => ("rate", json!(rate)),
                ConnectPace::Burst => ("burst", json!(true)),
            };
            add(name, value);
            add("session_expiry_s", json!(scene.session_expiry_s));
            add("hold_s", seconds(scene.hold));
            add("retry_s", json!(scene.retry.map(seconds)));
            add("keep", json!(scene.keep));
            add("subscribe", json!(scene.steps.subscribe));
            add("resume", json!(scene.steps.resume));
            if scene.steps.tls_other_server {
                add("tls_other_server", json!(true));
            }
            if scene.steps.no_post_quantum {
                add("no_post_quantum", json!(true));
            }
        }
        Scene::Flow(scene) => {
            add("publishers", json!(scene.shape.publishers()));
            add("subscribers", json!(scene.shape.subscribers()));
            add("qos", json!(scene.qos as u8));
            add("payload_bytes", json!(scene.payload_bytes));
            add("rate", json!(scene.rate));
            add("in_flight", json!(scene.in_flight));
            add("until_received", json!(scene.waits_for_receipts()));
            add("session_expiry_s", json!(scene.session_expiry_s));
            add("warm_up_s", seconds(scene.warm_up));
            add("duration_s", seconds(scene.duration));
            add("receive_maximum", json!(scene.receive_maximum));
            add("drain_s", seconds(scene.drain));
        }
        Scene::Retained(scene) => {
            add("messages", json!(scene.messages));
            add("publishers", json!(scene.publishers));
            add("subscribers", json!(scene.subscribers));
            add("qos", json!(scene.qos as u8));
            add("payload_bytes", json!(scene.payload_bytes));
            add("receive_maximum", json!(scene.receive_maximum));
            add("drain_s", seconds(scene.drain));
            add("in_flight", json!(scene.in_flight));
            add("filter", json!(scene.filter));
            add("keep", json!(scene.keep));
        }
        Scene::Offline(scene) => {
            add("sessions", json!(scene.sessions));
            add("messages_of_each", json!(scene.messages));
            add("publishers", json!(scene.publishers));
            add("qos", json!(scene.qos as u8));
            add("payload_bytes", json!(scene.payload_bytes));
            add("in_flight", json!(scene.in_flight));
            add("receive_maximum", json!(scene.receive_maximum));
            add("drain_s", seconds(scene.drain));
            add("handshakes", json!(plan.common.handshakes));
        }
    }
    map
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_query_of_a_websocket_path_is_not_recorded() {
        let target = TargetPlan {
            websocket: Some("/mqtt?token=hunter2".into()),
            ..TargetPlan::default()
        };
        assert_eq!(of_target(&target)["websocket"], "/mqtt");
    }
}
