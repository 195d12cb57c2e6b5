//! The configuration that a plan gives to every node.

use crate::actor::context::resources::Resources;
use crate::config::{self, Config, Schema, Settings};

use crate::sim::clients::workload::{BY_PUBLISHER, BY_TOPIC, TENANTS, tenant_prefix};
use crate::sim::machine::memory;
use crate::sim::plan::{Feature, MIB, Plan, QueueLimits};

pub(crate) struct Setup {
    /// The built-in configuration, with the plan's queues and all lifecycle events.
    pub settings: Settings,
    /// Has the mount point, and the strategies of shared subscriptions.
    pub config: Config,
    pub resources: Resources,
    pub has_presence: bool,
}

impl Setup {
    pub(crate) fn new(plan: &Plan) -> Self {
        let config = Schema::new()
            .parse(file(plan).as_bytes(), "config.xml", &|_| None)
            .expect("the configuration of a plan");
        let mut settings = config::embedded_default()
            .map(|loaded| loaded.settings)
            .expect("the built-in configuration");
        settings.mqtt.clone_from(&config.loaded.settings.mqtt);
        let lifecycle = &mut settings.addons.lifecycle;
        lifecycle.enabled = true;
        lifecycle.connected = true;
        lifecycle.client = true;
        lifecycle.server = true;
        lifecycle.session_taken_over = true;
        lifecycle.unspecified = true;
        let mut limits = settings.resources;
        let queues = settings.mqtt.queues;
        if plan.queues.has_small_budgets {
            limits.memory_budget = Some(16 * MIB);
            limits.queue_max_bytes = MIB / 2;
            limits.memory_queue_max_bytes = Some(MIB / 8);
        }
        limits.disk_reserve = plan.disk_reserve_bytes();
        Self {
            settings,
            config,
            resources: Resources::for_memory_limit(&limits, queues, memory::LIMIT_BYTES),
            has_presence: plan.has(Feature::Presence),
        }
    }
}

fn file(plan: &Plan) -> String {
    let QueueLimits {
        messages_max,
        strategy,
        grace_period_s,
        in_flight_max,
        ..
    } = plan.queues;
    let limit = messages_max.map_or_else(String::new, |max| {
        format!("<max-queue-size>{max}</max-queue-size><strategy>{strategy}</strategy>")
    });
    let window = in_flight_max.map_or_else(String::new, |max| {
        format!("<max-in-flight>{max}</max-in-flight>")
    });
    // The other clients have no user name, which a mount point with a placeholder would require.
    let listeners = TENANTS.map(|tenant| {
        let mount_point = if plan.has(Feature::Tenants) {
            format!("<mount-point>{}</mount-point>", tenant_prefix(tenant))
        } else {
            String::new()
        };
        format!(
            "<tcp-listener><name>{tenant}</name><port>0</port><bind-address>127.0.0.1</bind-address>{mount_point}</tcp-listener>"
        )
    });
    let listeners = listeners.concat();
    // A run lasts until its shared subscriptions have ended, and a fixed plan has short faults.
    let member_wait_s = if plan.has(Feature::EndingQueues) && !plan.is_drawn() {
        15
    } else {
        60
    };
    format!(
        "<hivemq>
           <listeners>{listeners}</listeners>
           <mqtt>
             <queued-messages>
               {limit}
               <grace-period>{grace_period_s}</grace-period>
               {window}
             </queued-messages>
             <shared-subscriptions>
               <!-- A drawn grace period can be shorter than the time that a member is away. -->
               <member-wait>{member_wait_s}</member-wait>
               <group><name>{BY_PUBLISHER}</name><strategy>hash_clientid</strategy></group>
               <group><name>{BY_TOPIC}</name><strategy>hash_topic</strategy></group>
             </shared-subscriptions>
           </mqtt>
         </hivemq>"
    )
}
