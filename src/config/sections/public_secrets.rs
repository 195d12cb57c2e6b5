//! Keeps the public defaults of `compose.yaml` out of a configuration that requires logins.

use crate::schema::View;
use crate::settings::ClusterSettings;

/// Begins each of those defaults.
const PUBLIC: &str = "compose-try-out-only";

/// Call it if MQTT has an authenticator. Either value would let anyone get around it.
pub(crate) fn check(root: &View<'_>, cluster: &ClusterSettings) {
    let refuse = |element: View<'_>, variable: &str| {
        element.error(format!(
            "found the public default of compose.yaml, although clients must log in; set {variable} to a value of your own, \
             such as the output of `openssl rand -hex 24`"
        ));
    };
    if cluster.enabled && cluster.secret.starts_with(PUBLIC) {
        refuse(root.at("cluster/secret"), "TROUPEMQ_CLUSTER_SECRET");
    }
    for user in root.at("rest-api/auth/users").all("user") {
        let password = user.at("password");
        if password.content().is_some_and(|it| it.starts_with(PUBLIC)) {
            refuse(password, "TROUPEMQ_CONSOLE_PASSWORD");
        }
    }
}
