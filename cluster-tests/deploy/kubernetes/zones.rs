//! The zone that the broker reads from a pod's environment, and the disruption budget of a large
//! cluster.

use crate::harness::permit::{Weight, acquire};
use crate::mqtt::transports::pki::Pki;

use super::pod::Pod;
use super::tools::{succeeded, tools};

#[test]
fn a_pod_gets_its_zone_from_its_label_or_from_the_values() {
    let Some(tools) = tools("zones") else { return };
    let _permit = acquire(Weight::Node);
    // `podLabels` stands in for the label that Kubernetes adds.
    let cases = [
        ("", None),
        ("cluster: {podZones: null}", None),
        (
            "podLabels: {topology.kubernetes.io/zone: eu-west-1a}",
            Some("eu-west-1a"),
        ),
        ("cluster: {podZones: [a, b, c]}", Some("b")),
        (
            "extraEnv: [{name: TROUPEMQ_ZONE, value: rack7}]",
            Some("rack7"),
        ),
    ];
    let texts = cases.map(|(values, _)| succeeded(values, tools.template(values, &[])));
    let pki = Pki::new();
    for (manifest, (values, zone)) in tools.objects(&texts).iter().zip(cases) {
        let root = tempfile::tempdir().expect("a directory");
        let pod = Pod::new(manifest, 1, root.path(), &pki);
        assert_eq!(
            pod.env
                .iter()
                .filter(|(name, _)| name == "TROUPEMQ_ZONE")
                .count(),
            1,
            "{values}"
        );
        let settings = succeeded(values, pod.check(manifest));
        assert_eq!(
            settings
                .lines()
                .find_map(|line| line.strip_prefix("  zone "))
                .map(str::trim),
            zone,
            "{values}"
        );
    }
}

#[test]
fn evictions_never_take_three_of_five_voters() {
    let Some(tools) = tools("disruption budget") else {
        return;
    };
    let _permit = acquire(Weight::Node);
    let budget = tools.template(
        "replicas: 7\npodDisruptionBudget: {maxUnavailable: 3}",
        &["--show-only", "templates/poddisruptionbudget.yaml"],
    );
    let budget = succeeded("seven pods", budget);
    assert!(budget.contains("\n  maxUnavailable: 2\n"), "{budget}");
}
