//! `troupemq init`. The tests run the commands that it prints, and those of
//! `docs/first-configuration.md`, on loopback addresses and free ports.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::Command;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use tempfile::TempDir;

use crate::deploy::kubernetes::guide::blocks_of;
use crate::harness::permit::{Weight, acquire};
use crate::harness::ports::reserve;
use crate::harness::script::{Finished, Running, interop_skipped, run, start};
use crate::harness::{SOON, program, wait};

const NODES: &str = "127.0.0.1,127.0.0.2,127.0.0.3";

/// A working directory that stands for one machine.
struct Machine {
    home: TempDir,
    mqtt_port: u16,
    api_port: u16,
    /// The commands that `init` printed, and that have not run yet.
    commands: Vec<String>,
}

impl Machine {
    fn new() -> Self {
        let home = TempDir::new().unwrap();
        symlink(
            program().canonicalize().unwrap(),
            home.path().join("troupemq"),
        )
        .unwrap();
        Self {
            home,
            mqtt_port: reserve(),
            api_port: reserve(),
            commands: Vec::new(),
        }
    }

    fn init(command: &str) -> Self {
        let machine = Self::new();
        let printed = machine.succeeds(command).stdout;
        Self {
            commands: printed
                .lines()
                .filter_map(|line| line.strip_prefix("  "))
                .map(str::to_owned)
                .collect(),
            ..machine
        }
    }

    fn shell(&self, script: &str) -> Command {
        let mqtt = format!("-p {}", self.mqtt_port);
        let script = script
            .replace("-p 1883", &mqtt)
            .replace("-p 8883", &mqtt)
            .replace(":8443", &format!(":{}", self.api_port));
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", &script])
            .current_dir(&self.home)
            .env_clear();
        shell.env(
            "PATH",
            format!(
                "{}:{}",
                self.home.path().display(),
                std::env::var("PATH").unwrap()
            ),
        );
        shell.env(
            "TROUPEMQ_URL",
            format!("http://127.0.0.1:{}", self.api_port),
        );
        shell
    }

    fn succeeds(&self, script: &str) -> Finished {
        let finished = run(&mut self.shell(script), 3 * SOON);
        assert_eq!(finished.code, Some(0), "{script}: {finished:?}");
        finished
    }

    fn fails(&self, script: &str, code: i32, message: &str) {
        let finished = run(&mut self.shell(script), SOON);
        assert!(
            finished.code == Some(code) && finished.stderr.contains(message),
            "{script}: {finished:?}"
        );
    }

    /// Checks the file as it was written, and then starts the node with the next printed command.
    fn start(&mut self, folder: &str, cluster_port: u16) -> Running {
        assert_eq!(
            self.succeeds(&format!("troupemq config check \"{folder}/config.xml\""))
                .stderr,
            ""
        );
        let file = self.home.path().join(folder).join("config.xml");
        let mut xml = fs::read_to_string(&file)
            .unwrap()
            .replace("0.0.0.0", "127.0.0.1");
        let Self {
            mqtt_port,
            api_port,
            ..
        } = *self;
        for (fixed, free) in [
            (1883, mqtt_port),
            (8883, mqtt_port),
            (8888, api_port),
            (8443, api_port),
            (8080, 0),
            (7000, cluster_port),
        ] {
            xml = xml.replace(&format!(">{fixed}<"), &format!(">{free}<"));
        }
        fs::write(file, xml).unwrap();
        let command = self.commands.remove(0);
        start(&mut self.shell(&format!("exec env {command} >log 2>&1")))
    }

    /// Runs a script whose last line starts the node, and waits until the node is ready.
    fn start_with(&mut self, script: &str, folder: &str) -> Running {
        let (preparation, last) = script.trim_end().rsplit_once('\n').unwrap();
        self.succeeds(preparation);
        self.commands = vec![last.to_owned()];
        let node = self.start(folder, 0);
        self.wait_ready();
        node
    }

    fn wait_ready(&self) {
        let log = || fs::read_to_string(self.home.path().join("log")).unwrap_or_default();
        wait::until("the node is ready", 3 * SOON, || {
            log().contains("started in").then_some(())
        });
    }

    /// Runs the remaining commands, and returns their output.
    fn publish_as_device(&self) -> String {
        self.wait_ready();
        let output = self.succeeds(&self.commands.join("\n")).stdout;
        assert!(output.contains("devices/device-1/state"), "{output}");
        self.fails(
            &self.printed("mosquitto_pub").replace("-P ", "-P wrong"),
            5,
            "not authorised",
        );
        output
    }

    fn printed(&self, word: &str) -> String {
        self.commands
            .iter()
            .filter(|command| command.contains(word))
            .cloned()
            .collect::<Vec<_>>()
            .join("\n")
    }

    fn is_private(&self, file: &str) -> bool {
        fs::metadata(self.home.path().join(file))
            .unwrap()
            .permissions()
            .mode()
            & 0o777
            == 0o600
    }
}

#[test]
fn the_local_form_leads_to_a_device_that_publishes() {
    if interop_skipped("mosquitto_pub") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let mut machine = Machine::init("troupemq init");
    let _node = machine.start("conf", 0);
    machine.publish_as_device();
    machine.succeeds("grep '^Try: .* -u NAME' log");
}

#[test]
fn the_page_on_the_first_configuration_prints_the_documented_output() {
    if interop_skipped("mosquitto_pub") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let blocks: Vec<String> = blocks_of("docs/first-configuration.md")
        .iter()
        .map(|block| block.text.replace("mqtt.example.com", "127.0.0.1"))
        .collect();
    let [init, local, add_user, connect, output, secure, publish] = &blocks[..] else {
        panic!("{} blocks", blocks.len())
    };
    let mut machine = Machine::new();
    machine.succeeds(init);
    let node = machine.start_with(local, "conf");
    machine.succeeds(add_user);
    let connect = connect.replace(" -V 5 ", " -h 127.0.0.1 -p 1883 -V 5 ");
    assert_eq!(machine.succeeds(&connect).stdout, *output);

    node.kill();
    machine.succeeds("rm log");
    let _node = machine.start_with(secure, "conf/secure");
    machine.succeeds("cp conf/secure/ca.crt .");
    machine.succeeds(publish);
}

#[test]
fn the_secure_form_protects_its_secrets_the_api_and_the_session_of_a_device() {
    if interop_skipped("mosquitto_pub") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let mut machine =
        Machine::init(r#"troupemq init secure --host mqtt.example --output "ann's conf""#);
    for file in ["config.xml", "admin-password", "ca.key", "server.key"] {
        assert!(machine.is_private(&format!("ann's conf/{file}")), "{file}");
    }
    machine.succeeds(
        r#"cd "ann's conf"; openssl verify -x509_strict -CAfile ca.crt -verify_hostname mqtt.example server.crt"#,
    );
    let _node = machine.start("ann's conf", 0);
    machine.publish_as_device();
    machine.fails(
        &format!("{}\ntroupemq user list", machine.printed("TROUPEMQ_URL")),
        1,
        "--user",
    );

    machine.succeeds(&machine.commands.join("\n").replace("device-1", "device-2"));
    let persistent = machine.printed("mosquitto_pub") + " -c -i pump";
    machine.succeeds(&persistent);
    machine.fails(
        &persistent.replace("device-1", "device-2"),
        5,
        "not authorised",
    );
}

/// Starts node1 on this machine, and each other node on a machine that has only its own folder.
fn start_cluster(first: &mut Machine) -> (Running, [(Running, Machine); 2]) {
    let port = reserve();
    let node = first.start("conf/node1", port);
    let others = ["conf/node2", "conf/node3"].map(|folder| {
        let mut machine = Machine::new();
        let own = first.home.path().join(folder);
        machine.succeeds(&format!("mkdir conf; cp -r '{}' conf", own.display()));
        machine.commands.push(first.commands.remove(0));
        (machine.start(folder, port), machine)
    });
    (node, others)
}

#[test]
fn the_cluster_form_leads_to_three_nodes_and_a_device_that_publishes() {
    if interop_skipped("mosquitto_pub") {
        return;
    }
    let _permit = acquire(Weight::Cluster);
    let mut first = Machine::init(&format!(
        "troupemq init cluster --nodes {NODES} --host mqtt.example"
    ));
    assert_eq!(
        first.succeeds("ls conf/node2").stdout,
        "ca.crt\nconfig.xml\nserver.crt\nserver.key\n"
    );
    first.succeeds("! grep '<tcp-listener>' conf/node2/config.xml");
    for file in [
        "admin-password",
        "ca.key",
        "node2/config.xml",
        "node2/server.key",
    ] {
        assert!(first.is_private(&format!("conf/{file}")), "{file}");
    }
    first.succeeds(
        "openssl verify -CAfile conf/ca.crt -verify_hostname mqtt.example -verify_ip 127.0.0.3 conf/node3/server.crt",
    );
    let _nodes = start_cluster(&mut first);
    first.publish_as_device();
    for topic in ["$client-events/#", "$cluster-events/#"] {
        let check = format!(
            "{}\ntroupemq client check c '{topic}'",
            first.printed("export")
        );
        let answer = first.succeeds(&check).stdout;
        assert!(
            answer.contains("has no session"),
            "{topic} is off: {answer}"
        );
    }
}

/// Runs `init` with the clock set back.
fn initialized_days_ago(days: u32, form: &str) -> Machine {
    Machine::init(&format!(
        "faketime -m --exclude-monotonic -f -{days}d troupemq init {form}"
    ))
}

/// Adds the files and the block that release 0.6.0 wrote for the links between nodes. The
/// certificates have expired.
fn add_node_certificates(machine: &Machine) {
    let conf = machine.home.path().join("conf");
    let new = |common_name: &str, names: Vec<String>| {
        let mut params = CertificateParams::new(names).unwrap();
        params
            .distinguished_name
            .push(DnType::CommonName, common_name);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        (params, key)
    };
    let (mut ca, ca_key) = new("TroupeMQ node CA a1b2c3d4", Vec::new());
    ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    ca.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let ca_pem = ca.self_signed(&ca_key).unwrap().pem();
    fs::write(conf.join("node-ca.key"), ca_key.serialize_pem()).unwrap();
    let issuer = Issuer::new(ca, ca_key);
    let tls = "<tls><keystore><path>node.crt</path><private-key-path>node.key</private-key-path></keystore>\
               <truststore><path>node-ca.crt</path></truststore></tls></tcp>";
    for name in ["node1", "node2", "node3"] {
        let folder = conf.join(name);
        let (mut params, key) = new(name, vec![name.to_owned()]);
        params.not_after = rcgen::date_time_ymd(2020, 1, 1);
        let config = fs::read_to_string(folder.join("config.xml")).unwrap();
        for (file, text) in [
            ("node-ca.crt", ca_pem.clone()),
            ("node.crt", params.signed_by(&key, &issuer).unwrap().pem()),
            ("node.key", key.serialize_pem()),
            ("config.xml", config.replace("</tcp>", tls)),
        ] {
            fs::write(folder.join(file), text).unwrap();
        }
    }
}

fn documented_block(page: &str, containing: &str) -> String {
    let mut blocks = blocks_of(page).into_iter().map(|block| block.text);
    blocks.find(|text| text.contains(containing)).unwrap()
}

#[test]
fn renewal_replaces_only_the_certificates_and_the_old_cas_verify_them() {
    if interop_skipped("faketime") {
        return;
    }
    let _permit = acquire(Weight::Cluster);
    let mut first = initialized_days_ago(
        740,
        &format!("cluster --nodes {NODES} --secure --host mqtt.example"),
    );
    add_node_certificates(&first);
    first.succeeds("mkdir keys; mv conf/*.key keys; chmod 640 conf/node1/node.crt; cp -a conf old");
    let verify = "for node in node1 node2 node3; do
        openssl verify -x509_strict -CAfile old/ca.crt -purpose sslserver \
            -verify_hostname mqtt.example -verify_ip 127.0.0.3 conf/$node/server.crt
        openssl verify -x509_strict -CAfile old/node1/node-ca.crt conf/$node/node.crt
    done";
    first.fails(verify, 2, "has expired");
    first.succeeds(&documented_block("docs/tls.md", "init renew").replace("/media/", ""));
    first.succeeds(verify);
    first.succeeds("diff -r -x node.crt -x server.crt old conf");
    assert_eq!(
        first.succeeds("stat -c %a conf/node1/node.crt").stdout,
        "640\n"
    );
    let serial = |folder| {
        first
            .succeeds(&format!(
                "openssl x509 -noout -serial -in {folder}/node1/server.crt"
            ))
            .stdout
    };
    assert_ne!(serial("old"), serial("conf"));

    let _nodes = start_cluster(&mut first);
    first.publish_as_device();
}

#[test]
fn renewal_leaves_a_certificate_that_it_cannot_or_must_not_sign() {
    if interop_skipped("openssl") {
        return;
    }
    let renew = "troupemq init renew";
    Machine::new().fails(renew, 1, "found no certificate");
    let machine = Machine::init(&format!("troupemq init cluster --nodes {NODES}"));
    add_node_certificates(&machine);
    machine.succeeds("cp -a conf old; rm conf/ca.key");
    machine.fails(renew, 1, "cannot read conf/ca.key");
    machine.succeeds("cp conf/node-ca.key conf/ca.key");
    machine.fails(renew, 1, "conf/ca.key is not the key of");
    machine.fails(renew, 1, "3 of 6 certificates");
    machine.succeeds("diff -r -x node.crt -x ca.key old conf");

    machine.succeeds("openssl req -x509 -key conf/node1/server.key -subj /CN=own | tee own >conf/node1/server.crt");
    let printed = machine.succeeds(&format!("{renew} --ca-keys old")).stdout;
    assert!(
        printed.contains("Skipped conf/node1/server.crt"),
        "{printed}"
    );
    machine.succeeds("cmp own conf/node1/server.crt");
}

#[test]
fn renewal_refuses_a_misplaced_certificate() {
    let renew = "troupemq init renew";
    let machine = Machine::init(&format!("troupemq init cluster --nodes {NODES}"));
    add_node_certificates(&machine);
    machine.succeeds("cp conf/node2/node.crt conf/node2/node.key conf/node1");
    machine.succeeds("cp conf/node3/node.crt conf/node3/server.crt; cp -a conf/node1 own");
    let of_node2 = "node.crt: it is for node2, but config.xml is that of node1";
    machine.fails(renew, 1, of_node2);
    machine.fails(renew, 1, "node3/server.crt: it is a copy of a node.crt");
    let renew_copy = format!("{renew} --output own --ca-keys conf");
    machine.fails(&renew_copy, 1, of_node2);
    machine.succeeds("cmp own/node.crt conf/node1/node.crt");
}

#[test]
fn renewal_reads_files_saved_on_windows_and_keeps_what_was_appended() {
    let machine = Machine::init("troupemq init secure --host localhost");
    machine.succeeds("cat conf/ca.crt >>conf/server.crt");
    machine.succeeds(r"sed -i '1s/^/\xef\xbb\xbf/; s/$/\r/' conf/*.crt conf/*.key");
    machine.succeeds("cp -a conf old; troupemq init renew");
    machine.succeeds("troupemq config check conf/config.xml");
    let blocks = |folder: &str| -> Vec<String> {
        let text = machine.succeeds(&format!("cat {folder}/server.crt")).stdout;
        let blocks = text.split("-----BEGIN").skip(1);
        blocks.map(|block| block.replace('\r', "")).collect()
    };
    let (old, new) = (blocks("old"), blocks("conf"));
    assert_ne!(old[0], new[0]);
    assert_eq!(old[1..], new[1..]);
}

#[test]
fn a_renewed_certificate_does_not_outlast_its_ca() {
    if interop_skipped("faketime") {
        return;
    }
    let machine = initialized_days_ago(3600, "secure --host localhost");
    let printed = machine.succeeds("troupemq init renew").stdout;
    assert!(printed.contains("when its CA expires"), "{printed}");
    let end = |file| {
        machine
            .succeeds(&format!("openssl x509 -noout -enddate -in conf/{file}"))
            .stdout
    };
    assert_eq!(end("server.crt"), end("ca.crt"));
    machine.fails(
        "faketime -m --exclude-monotonic -f +60d troupemq init renew",
        1,
        "is not valid now",
    );
}

#[test]
fn the_documented_commands_for_node_certificates_overwrite_nothing() {
    if interop_skipped("openssl") {
        return;
    }
    let machine = Machine::init(&format!("troupemq init cluster --nodes {NODES}"));
    let commands = format!(
        "cd conf\n{}",
        documented_block("docs/node-tls.md", "openssl req")
    );
    machine.succeeds("cp -a conf old");
    machine.succeeds(&commands);
    machine.succeeds(
        "cd conf/node-tls; openssl verify -CAfile ca.pem -verify_hostname node3 node3.crt",
    );
    machine.succeeds("cp -a conf/node-tls old");
    machine.fails(&commands, 1, "exists");
    machine.succeeds("diff -r old conf");
}

#[test]
fn nothing_is_written_if_one_of_the_files_exists() {
    let machine = Machine::new();
    machine.succeeds("mkdir conf; echo mine >conf/server.key");
    machine.fails(
        "troupemq init secure --host localhost",
        1,
        "conf/server.key exists",
    );
    assert_eq!(
        machine.succeeds("ls conf; cat conf/*").stdout,
        "server.key\nmine\n"
    );
    machine.succeeds("troupemq init local");
    machine.fails("troupemq init", 1, "conf/config.xml exists");
}

#[test]
fn invalid_arguments_are_explained_and_write_nothing() {
    let machine = Machine::new();
    let cluster = format!("cluster --nodes {NODES}");
    for (arguments, message) in [
        ("secure --host mqtt.example:8883", "without a port"),
        ("cluster --nodes 127.0.0.1,127.0.0.2", "needs 3 nodes"),
        (
            &format!("cluster --nodes {NODES},127.0.0.2"),
            "127.0.0.2 is twice",
        ),
        (
            &format!("cluster --nodes {NODES},0.0.0.0"),
            "not a machine's address",
        ),
        (
            &format!("cluster --nodes {NODES} --address 127.0.0.1"),
            "run the command once without it",
        ),
        (
            &format!("cluster --nodes {NODES} --keep-certificate none"),
            "cannot read none/ca.crt",
        ),
    ] {
        machine.fails(&format!("troupemq init {arguments}"), 2, message);
    }
    for secret in ["short", "<sixteen-characters>"] {
        machine.fails(
            &format!("TROUPEMQ_CLUSTER_SECRET='{secret}' troupemq init {cluster}"),
            2,
            "at least 16",
        );
    }
    assert!(!machine.home.path().join("conf").exists());
}
