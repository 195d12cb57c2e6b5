//! The lengths of the paged lists.

use super::Admin;
use crate::rest::ApiError;
use crate::rest::model::ListTotals;

impl Admin {
    pub(crate) async fn list_totals(&self) -> Result<ListTotals, ApiError> {
        self.catch_up(self.shards()).await?;
        let users = self.user_count().await?;
        let mut totals = ListTotals {
            shared_subscriptions: self.groups().len(),
            users,
            ..ListTotals::default()
        };
        for shard in self.shards() {
            self.read(shard, |state| {
                totals.sessions += state.session_count();
                totals.connected += state.connected_count();
                totals.subscriptions += state.subscription_count();
                totals.retained += state.retained_count();
                for internal in state.stored_internal_sessions() {
                    totals.sessions -= 1;
                    totals.connected -= usize::from(internal.connection.is_some());
                    totals.subscriptions -= internal.subscriptions.len();
                }
            })?;
        }
        Ok(totals)
    }
}
