//! Public items of `troupemq::cli` at commit 5cd2421.

items! { troupemq: cli }
items! {
    troupemq::cli: Cli Command ConfigCommand EXIT_CONFIG HashArgs PasswordCommand StartArgs bench cluster health node parse
    print_diagnostics reference report_config_errors run_config_check run_password_hash run_version storage
}
items! { troupemq::cli::bench: BenchArgs BenchCommand ServerArgs run }
items! { troupemq::cli::cluster: ClusterArgs ClusterCommand run }
items! { troupemq::cli::health: Base HealthArgs run }
items! { troupemq::cli::node: BanArgs BanCommand QueuesArgs run_ban run_queues }
items! { troupemq::cli::reference: run }
items! { troupemq::cli::storage: DataArgs RecoverArgs StorageCommand run }

fields! { troupemq::cli::Cli: command }
variants! {
    troupemq::cli::Command: Start(_), Storage(_), Cluster(_), Ban(_), Queues(_), Health(_), Config(_), Password(_), Bench(_),
    Version
}
variants! { troupemq::cli::ConfigCommand: Check { file: _ }, Reference }
fields! { troupemq::cli::HashArgs: scram_sha_256 scram_sha_512 iterations }
variants! { troupemq::cli::PasswordCommand: Hash(_) }
fields! { troupemq::cli::StartArgs: config data log }
fields! { troupemq::cli::bench::BenchArgs: scene }
variants! {
    troupemq::cli::bench::BenchCommand: Connect(_), Pubsub(_), Fanout(_), Fanin(_), Shared(_), Retained(_), Offline(_),
    Failover(_)
}
fields! {
    troupemq::cli::bench::ServerArgs: servers mqtt user password client_id keep_alive connect_timeout source ws tls ca_file
    insecure cert key server_name tls_resume threads json interval quiet
}
fields! { troupemq::cli::cluster::ClusterArgs: data command }
variants! {
    troupemq::cli::cluster::ClusterCommand: Status { json: _ }, Drain, Undrain, Rebalance, Leave, Forget { node: _ },
    AcceptLoss { yes: _ }, TransferLeadership { to: _, group: _ }
}
fields! { troupemq::cli::health::HealthArgs: url liveness timeout }
fields! { troupemq::cli::node::BanArgs: data command }
variants! { troupemq::cli::node::BanCommand: List, Remove { client_id: _, address: _ } }
fields! { troupemq::cli::node::QueuesArgs: data top }
fields! { troupemq::cli::storage::DataArgs: data }
fields! { troupemq::cli::storage::RecoverArgs: data yes lose_all }
variants! { troupemq::cli::storage::StorageCommand: Check(_), Recover(_) }
