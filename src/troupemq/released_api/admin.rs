//! Public items of `troupemq::admin` at commit 5cd2421.

items! { troupemq: admin }
items! {
    troupemq::admin: AdminHandle Answer CallError Command Handler Line Outcome Progress call client handler protocol report
    serve
}
items! { troupemq::admin::client: CallError call }
items! { troupemq::admin::handler: Handler Outcome Progress run }
items! { troupemq::admin::protocol: Answer Command LINE_BYTES_MAX Line REQUEST_BYTES_MAX Request TEXT_BYTES_MAX VERSION }
items! { troupemq::admin::report: GroupReport MemberReport StatusReport Waiting }

associated! { troupemq::admin::AdminHandle: finish }
variants! { troupemq::admin::Answer: Text(_), Status(_) }
variants! {
    troupemq::admin::CallError: NoDirectory { path: _ }, NotRunning { path: _ }, Permission { path: _ }, Io { path: _, source:
    _ }, Protocol(_), Ended, Failed(_)
}
variants! {
    troupemq::admin::Command: Status, Drain, Undrain, Rebalance, Leave, Forget { node: _ }, TransferLeadership { to: _, group:
    _ }, Bans, Pardon { client_id: _, address: _ }, Queues { top: _ }, AcceptLoss
}
trait_items! {
    troupemq::admin::Handler: status drain undrain rebalance leave forget transfer_leadership accept_loss bans pardon queues
}
variants! { troupemq::admin::Line: Progress { text: _ }, Done { answer: _ }, Failed { error: _ } }
const _: () = {
    fn f(a0: &troupemq::admin::Progress, a1: impl Into<String>) {
        let _ = <troupemq::admin::Progress>::tell(a0, a1);
    }
};
associated! { troupemq::admin::Progress: changes }
fields! { troupemq::admin::protocol::Request: version command }
fields! { troupemq::admin::report::GroupReport: name leader term voters learners last_log_index applied_index lag changing }
fields! { troupemq::admin::report::MemberReport: name address incarnation alive connected draining version protocol }
fields! { troupemq::admin::report::StatusReport: node version cluster_id ready waiting_for members groups warnings }
fields! { troupemq::admin::report::Waiting: what since_ms for_ms }
