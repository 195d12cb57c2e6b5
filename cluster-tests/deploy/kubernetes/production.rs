//! Runs the guide's storm and backup, and `k8s/fleet.sh`, against a pod with the production values.

use crate::harness::permit::{Weight, acquire};
use crate::harness::repository;

use super::cluster::pods;
use super::guide::blocks_of;
use super::manifest::element;
use super::sets::PRODUCTION;
use super::tools::tools;

/// Stubs for `k8s/bench.sh`. The first broker is down, and the Service leads to the second.
const STUBS: &str = r#"
kubectl() {
  case $* in
    *" exec pod/down "*) return 1 ;;
    *" exec "*) while [ "$1" != -- ]; do shift; done; "$TROUPEMQ" "${@:3}" ;;
    *" create --filename - "*) cat >pod.yaml && echo pod/troupemq-bench-test ;;
    *".annotations.bench/"*) sed -n "s|^    bench/$(tr -d '}' <<<"${!#}" | sed 's|.*/||'): ||p" pod.yaml | sed "s/^troupemq:/$SERVICE:/" ;;
    *" get pods --selector app.kubernetes.io/name=troupemq,"*) echo pod/down pod/troupemq-0 ;;
    *"{.spec.nodeName}") echo machine1 ;;
    *"{.status.conditions"*) echo True ;;
    *" wait pod/troupemq-bench-test "*) ;;
    *" delete pod/troupemq-bench-test "*) rm pod.yaml ;;
    *) echo "no stub for: kubectl $*" >&2 && return 1 ;;
  esac
}
helm() {
  if [ "$1" = get ]; then cat k8s/helm/troupemq/values-production.yaml; else "$HELM" "$@" "$PORTS"; fi
}
export -f kubectl helm
"#;

#[test]
fn a_storm_a_fleet_and_a_backup_need_only_kubectl_and_helm() {
    let _permit = acquire(Weight::Node);
    let Some(tools) = tools("production") else {
        return;
    };
    let Some(mut pods) = pods("production", &format!("replicas: 1\n{PRODUCTION}")) else {
        return;
    };
    let config = pods.manifest.config();
    assert_eq!(element(config, "session-expiry/max-interval"), "1209600");
    pods.launch(1);
    pods.wait_ready(0);
    std::os::unix::fs::symlink(repository().join("k8s"), tools.path().join("k8s")).unwrap();
    let shell = |script: &str| {
        pods.shell(&format!(
            "cd {}; export KUBECONFIG=/dev/null HOME=$PWD HELM={} PORTS={} SERVICE={}{STUBS}{script}",
            tools.path().display(),
            tools.bin().join("helm").display(),
            pods.own_ports,
            pods.at(0, "mqtts").ip(),
        ))
    };
    let blocks = ["docs/kubernetes.md", "docs/kubernetes-operations.md"].map(blocks_of);
    let block = |words: &str| {
        let mut all = blocks.iter().flatten();
        &all.find(|it| it.text.contains(words)).expect(words).text
    };

    let storm = block("k8s/bench.sh").replace("2000", "20");
    shell(&storm.replace("--burst", "--burst --hold 0"));
    let page = std::fs::read_to_string(tools.path().join("storm.html")).unwrap();
    assert!(page.trim_end().ends_with("</html>"), "{page}");

    let report = shell("k8s/fleet.sh -n mqtt --devices 9 --duration 1 --quiet");
    assert!(report.contains("Nothing is missing"), "{report}");
    for refused in ["--qos 0", "--ca-file tls.crt"] {
        shell(&format!(
            "status=0; k8s/fleet.sh {refused} --html storm.html || status=$?; [ $status = 2 ] && [ ! -e pod.yaml ]"
        ));
        let kept = std::fs::read_to_string(tools.path().join("storm.html")).unwrap();
        assert_eq!(kept, page, "{refused}");
    }
    let exec = "kubectl -n mqtt exec troupemq-0 -- troupemq";
    let access = shell(&format!("{exec} user list; {exec} role list"));
    assert!(
        access.contains("storm-20") && !access.contains("troupemq-bench"),
        "{access}"
    );

    let restored = shell(&format!(
        "{}{}",
        block("backup create"),
        block("backup restore")
    ));
    assert!(restored.contains("restored backup"), "{restored}");
}
