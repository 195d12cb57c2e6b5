//! Public items of `troupemq::routing` at commit 5cd2421.

items! { troupemq: routing }
items! { troupemq::routing: ClientMatch ClientRoute GroupMatch Matches Member RouteState Table table }
items! { troupemq::routing::table: Member Table }

fields! { troupemq::routing::ClientMatch: route qos retain_as_published subscription_ids }
fields! { troupemq::routing::ClientRoute: client shard }
associated! { troupemq::routing::ClientRoute: new state }
fields! { troupemq::routing::GroupMatch: group qos }
fields! { troupemq::routing::Matches: clients groups any }
fields! { troupemq::routing::Member: route options identifier }
fields! { troupemq::routing::RouteState: connection persistent }
const _: () = {
    fn f(a0: &troupemq::routing::Table, a1: impl FnMut(&troupemq::mqtt::GroupId)) {
        let _ = <troupemq::routing::Table>::for_each_group(a0, a1);
    }
};
associated! {
    troupemq::routing::Table: new matches subscribe unsubscribe set_state remove_client clients_of client subscriptions_of
    members set_declared is_declared group_exists has_dollar_filters subscription_count client_count
}
