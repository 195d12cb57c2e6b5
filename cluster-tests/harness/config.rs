//! The `config.xml` of a node under test.

use std::fmt::Write;
use std::net::Ipv4Addr;

/// The grace period that we ship. A node has it unless [`Config::mqtt`] sets another.
pub(crate) const GRACE_PERIOD: &str = "<grace-period>300</grace-period>";
/// Inside `<queued-messages>`, gives queues the limit and the strategy of HiveMQ. Without it they
/// are unlimited.
pub(crate) const QUEUE_LIMIT: &str = "<max-queue-size>1000</max-queue-size>";
/// Inside `<queued-messages>`, makes a stored queue full at `max-queue-size`.
pub(crate) const NO_GRACE_PERIOD: &str = "<grace-period>0</grace-period>";
/// Inside `<mqtt>`, makes a shared subscription end with the session of its last member.
pub(crate) const NO_MEMBER_WAIT: &str =
    "<shared-subscriptions><member-wait>0</member-wait></shared-subscriptions>";

/// The settings that vary between tests. The defaults are loopback, WebSocket, HTTP, all add-on
/// topics and [`GRACE_PERIOD`].
#[derive(Debug, Clone)]
pub(crate) struct Config {
    /// 0 picks a free port, which the node prints when it is ready.
    pub mqtt_port: u16,
    pub websocket_port: u16,
    pub http_port: u16,
    pub cluster: Option<ClusterConfig>,
    /// Replaces the `<cluster>` element generated from `cluster`.
    pub cluster_xml: Option<String>,
    /// Set if the node has its own address instead of loopback.
    pub hosts: Option<Hosts>,
    /// Extra elements inside each of the default listeners.
    pub listener_options: String,
    /// Extra elements inside `<listeners>`, after the default ones.
    pub listeners: String,
    /// Elements inside `<mqtt>`.
    pub mqtt: String,
    /// Extra top-level sections.
    pub more: String,
    pub addons: bool,
    /// Elements inside `<client-lifecycle-topic>`.
    pub lifecycle: String,
    /// Share names and filters for `declared-shared-subscriptions.xml`. If empty, the file is not
    /// written.
    pub declared: Vec<(&'static str, &'static str)>,
    /// Complete files that replace all of the above.
    pub files: Option<Files>,
}

/// The contents of `config.xml` and, optionally, `declared-shared-subscriptions.xml`.
#[derive(Debug, Clone)]
pub(crate) struct Files {
    pub config: String,
    pub declared: Option<String>,
}

/// Addresses for a cluster in which each node has its own.
#[derive(Debug, Clone)]
pub(crate) struct Hosts {
    pub own: Ipv4Addr,
    /// In the order of [`ClusterConfig::all_ports`].
    pub all: Vec<Ipv4Addr>,
}

/// `<cluster>` of a node.
#[derive(Debug, Clone)]
pub(crate) struct ClusterConfig {
    pub node_name: String,
    pub port: u16,
    /// Cluster ports of all nodes.
    pub all_ports: Vec<u16>,
    /// The port advertised to peers, if different from `port`.
    pub external_port: Option<u16>,
    pub secret: String,
    /// [`SHARDS`] is not written, so that the node has no setting.
    pub shards: u16,
    /// More elements inside `<transport><tcp>`.
    pub transport: String,
    /// More elements inside `<cluster>`.
    pub more: String,
}

/// The number of shards of a new cluster without a setting.
pub(crate) const SHARDS: u16 = 1;
/// The default up to release 0.5.0, and so the number in most fixtures. Each of three nodes leads
/// one.
pub(crate) const SEVERAL_SHARDS: u16 = 3;

/// Configures [`SEVERAL_SHARDS`], for a member of a cluster or a single node.
pub(crate) fn several_shards(config: &mut Config) {
    if let Some(cluster) = &mut config.cluster {
        cluster.shards = SEVERAL_SHARDS;
    } else {
        config.cluster_xml = Some(format!(
            "<cluster><shards>{SEVERAL_SHARDS}</shards></cluster>"
        ));
    }
}

/// The secret of clusters under test.
pub(crate) const SECRET: &str = "only-for-tests-on-loopback";

impl Default for Config {
    fn default() -> Self {
        Self {
            mqtt_port: 0,
            websocket_port: 0,
            http_port: 0,
            cluster: None,
            cluster_xml: None,
            hosts: None,
            listener_options: String::new(),
            listeners: String::new(),
            mqtt: String::new(),
            more: String::new(),
            addons: true,
            lifecycle: String::new(),
            declared: Vec::new(),
            files: None,
        }
    }
}

impl Config {
    /// The address that the node listens on.
    pub(crate) fn address(&self) -> Ipv4Addr {
        self.hosts
            .as_ref()
            .map_or(Ipv4Addr::LOCALHOST, |hosts| hosts.own)
    }

    pub(crate) fn xml(&self) -> String {
        if let Some(files) = &self.files {
            return files.config.clone();
        }
        let address = self.address();
        let options = &self.listener_options;
        let mut xml =
            String::from("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<hivemq>\n<listeners>\n");
        for (kind, port) in [
            ("tcp-listener", self.mqtt_port),
            ("websocket-listener", self.websocket_port),
        ] {
            _ = writeln!(
                xml,
                "<{kind}><port>{port}</port><bind-address>{address}</bind-address>{options}</{kind}>"
            );
        }
        _ = writeln!(xml, "{}</listeners>", self.listeners);
        _ = writeln!(
            xml,
            "<http><port>{}</port><bind-address>{address}</bind-address></http>",
            self.http_port
        );
        _ = writeln!(xml, "<mqtt>{}</mqtt>\n{}", self.mqtt_xml(), self.more);
        match (&self.cluster_xml, &self.cluster) {
            (Some(text), _) => xml.push_str(text),
            (None, Some(cluster)) => cluster.write(&mut xml, self.hosts.as_ref()),
            (None, None) => {}
        }
        xml.push_str("<mqtt-addons>\n");
        let topics = [
            "expired-messages-topic",
            "dropped-messages-topic",
            "dead-messages-topic",
            "client-lifecycle-topic",
        ];
        for (topic, more) in topics.into_iter().zip(["", "", "", &self.lifecycle]) {
            _ = writeln!(
                xml,
                "<{topic}><enabled>{}</enabled>{more}</{topic}>",
                self.addons
            );
        }
        xml.push_str("</mqtt-addons>\n</hivemq>\n");
        xml
    }

    fn mqtt_xml(&self) -> String {
        const QUEUES: &str = "<queued-messages>";
        let mqtt = &self.mqtt;
        if mqtt.contains("<grace-period>") {
            mqtt.clone()
        } else if mqtt.contains(QUEUES) {
            mqtt.replace(QUEUES, &format!("{QUEUES}{GRACE_PERIOD}"))
        } else {
            format!("{mqtt}{QUEUES}{GRACE_PERIOD}</queued-messages>")
        }
    }

    /// The contents of `declared-shared-subscriptions.xml`, if there is one.
    pub(crate) fn declared_xml(&self) -> Option<String> {
        if let Some(files) = &self.files {
            return files.declared.clone();
        }
        let one = |(name, filter): &(&str, &str)| {
            format!(
                "<subscription><share-name>{name}</share-name><topic-filter>{filter}</topic-filter></subscription>\n"
            )
        };
        let all: String = self.declared.iter().map(one).collect();
        (!all.is_empty()).then(|| {
            format!("<declared-shared-subscriptions>\n{all}</declared-shared-subscriptions>\n")
        })
    }
}

impl ClusterConfig {
    fn write(&self, xml: &mut String, hosts: Option<&Hosts>) {
        let address = hosts.map_or(Ipv4Addr::LOCALHOST, |hosts| hosts.own);
        let Self {
            node_name,
            port,
            all_ports,
            secret,
            shards,
            external_port,
            transport,
            more,
        } = self;
        let external = external_port.map_or_else(String::new, |port| {
            format!(
                "<external-address>{address}</external-address><external-port>{port}</external-port>"
            )
        });
        _ = writeln!(
            xml,
            "<cluster><enabled>true</enabled><node-name>{node_name}</node-name><secret>{secret}</secret>"
        );
        _ = writeln!(
            xml,
            "<transport><tcp><bind-address>{address}</bind-address><bind-port>{port}</bind-port>{external}{transport}</tcp></transport>"
        );
        xml.push_str("<discovery><static>");
        for (index, port) in all_ports.iter().enumerate() {
            let host = hosts.map_or(Ipv4Addr::LOCALHOST, |hosts| hosts.all[index]);
            _ = write!(xml, "<node><host>{host}</host><port>{port}</port></node>");
        }
        xml.push_str("</static></discovery>");
        if *shards != SHARDS {
            _ = write!(xml, "<shards>{shards}</shards>");
        }
        _ = writeln!(xml, "{more}</cluster>");
    }
}
