//! Tests of `k8s/` that need no cluster. They validate the rendered chart and overlays against the
//! Kubernetes schemas and each other, load each `config.xml`, start nodes as pods would, and check
//! docs/kubernetes.md.

mod chart;
mod cluster;
mod cluster_pods;
pub(crate) mod guide;
mod logins;
mod manifest;
mod objects;
mod overlays;
mod platform;
mod pod;
mod production;
mod revisions;
mod secrets;
mod services;
mod sets;
mod tools;
mod zones;
