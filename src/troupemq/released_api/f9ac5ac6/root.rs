//! Public items of the crate `troupemq` at commit f9ac5ac6.

items! {
    troupemq: actor addon admin auth broker caller cli cluster config connectors consumer edge fault_injection internal_client
    kubemq listener load mqtt plant queue replica routing service session signal storage sys_topics telemetry warn_limited
}
items! {
    troupemq::admin: AdminHandle Answer CallError Command Handler Line Outcome Progress call client handler protocol report
    serve
}
items! { troupemq::admin::client: CallError call }
items! { troupemq::admin::handler: Handler Outcome Progress run }
items! { troupemq::admin::protocol: Answer Command LINE_BYTES_MAX Line REQUEST_BYTES_MAX Request TEXT_BYTES_MAX VERSION }
items! { troupemq::admin::report: GroupReport MemberReport StatusReport Waiting }
items! { troupemq::broker: Broker BrokerError reachable }
items! {
    troupemq::cli: Cli Command ConfigCommand EXIT_CONFIG HashArgs PasswordCommand StartArgs bench cluster health import mongodb
    node parse print_diagnostics program reference remote report_config_errors run_config_check run_password_hash run_version
    sections storage
}
items! { troupemq::cli::bench: BenchArgs BenchCommand PatternCommand ServerArgs run }
items! { troupemq::cli::cluster: ClusterArgs ClusterCommand run run_with }
items! { troupemq::cli::health: Base HealthArgs run }
items! { troupemq::cli::import: ImportArgs run }
items! { troupemq::cli::mongodb: MongoCommand ReplayArgs }
items! { troupemq::cli::node: BanArgs BanCommand QueuesArgs run_ban run_queues }
items! { troupemq::cli::program: AddedCommand Invocation definition parse }
items! { troupemq::cli::reference: run }
items! { troupemq::cli::remote: RemoteCommand }
items! { troupemq::cli::sections: schema }
items! { troupemq::cli::storage: DataArgs RecoverArgs StorageCommand run }

associated! { troupemq::admin::AdminHandle: finish }
all_variants! { troupemq::admin::Answer: Text(_), Status(_) }
all_variants! {
    troupemq::admin::CallError: NoDirectory { path: _ }, NotRunning { path: _ }, Permission { path: _ }, Io { path: _, source: _
    }, Protocol(_), Ended, Failed(_)
}
all_variants! {
    troupemq::admin::Command: Status, Drain, Undrain, Rebalance, Leave, Forget { node: _ }, TransferLeadership { to: _, group: _
    }, Bans, Pardon { client_id: _, address: _ }, Queues { top: _ }, AcceptLoss
}
trait_items! {
    troupemq::admin::Handler: status drain undrain rebalance leave forget transfer_leadership accept_loss bans pardon queues
}
all_variants! { troupemq::admin::Line: Progress { text: _ }, Done { answer: _ }, Failed { error: _ } }
const _: () = {
    fn f(a0: &troupemq::admin::Progress, a1: impl Into<String>) {
        let _ = <troupemq::admin::Progress>::report(a0, a1);
    }
};
associated! { troupemq::admin::Progress: changes }
all_fields! { troupemq::admin::protocol::Request: version command }
associated! {
    troupemq::broker::Broker: stop start start_with start_configured ready listeners http services cluster left failure
}
all_variants! {
    troupemq::broker::BrokerError: Storage(_), Cluster(_), Listener(_), Http(_), Metrics(_), OpenFiles(_), Runtime(_), Stopped
}
all_fields! { troupemq::cli::Cli: command }
all_variants! {
    troupemq::cli::Command: Start(_), Storage(_), Cluster(_), Ban(_), Queues(_), Health(_), Config(_), Password(_), Bench(_),
    Version
}
all_variants! { troupemq::cli::ConfigCommand: Check { file: _ }, Reference }
all_fields! { troupemq::cli::HashArgs: scram_sha_256 scram_sha_512 iterations }
all_variants! { troupemq::cli::PasswordCommand: Hash(_) }
all_fields! { troupemq::cli::StartArgs: config data log }
all_fields! { troupemq::cli::bench::BenchArgs: scene }
all_variants! {
    troupemq::cli::bench::BenchCommand: Connect(_), Pubsub(_), Fanout(_), Fanin(_), Shared(_), Retained(_), Offline(_),
    Failover(_)
}
open_variants! { troupemq::cli::bench::PatternCommand: Queue(_), Store(_), Replay(_), Rpc(_) }
associated! { troupemq::cli::bench::PatternCommand: run }
all_fields! {
    troupemq::cli::bench::ServerArgs: servers mqtt user password client_id keep_alive connect_timeout source ws tls ca_file
    insecure cert key server_name tls_resume threads json interval quiet
}
all_fields! { troupemq::cli::cluster::ClusterArgs: data command }
all_variants! {
    troupemq::cli::cluster::ClusterCommand: Status { json: _ }, Drain, Undrain, Rebalance, Leave, Forget { node: _ }, AcceptLoss
    { yes: _ }, TransferLeadership { to: _, group: _ }
}
all_fields! { troupemq::cli::health::HealthArgs: url liveness timeout }
fields! { troupemq::cli::import::ImportArgs: file output force }
open_variants! { troupemq::cli::mongodb::MongoCommand: Replay(_) }
associated! { troupemq::cli::mongodb::MongoCommand: run }
fields! { troupemq::cli::mongodb::ReplayArgs: config database collection dry_run }
all_fields! { troupemq::cli::node::BanArgs: data command }
all_variants! { troupemq::cli::node::BanCommand: List, Remove { client_id: _, address: _ } }
all_fields! { troupemq::cli::node::QueuesArgs: data top }
open_variants! {
    troupemq::cli::program::AddedCommand: Completions { shell: _ }, Lab(_), Mongodb(_), ConfigImport(_), Remote(_), Bench(_)
}
associated! { troupemq::cli::program::AddedCommand: run }
all_variants! { troupemq::cli::program::Invocation: Base(_), Added(_) }
open_variants! { troupemq::cli::remote::RemoteCommand: Client(_), Retained(_), Backup(_), Pub(_), Sub(_), Top(_), Released(_) }
associated! { troupemq::cli::remote::RemoteCommand: run }
all_fields! { troupemq::cli::storage::DataArgs: data }
all_fields! { troupemq::cli::storage::RecoverArgs: data yes lose_all }
all_variants! { troupemq::cli::storage::StorageCommand: Check(_), Recover(_) }
