//! Lets a log filter name a crate as a module of the program.
//!
//! A log target is a module path, such as `troupemq_cluster::membership`. A filter may also spell it
//! `troupemq::cluster::membership`.

/// Appends a directive for `troupemq_<crate>` for each one with `troupemq::<crate>`. That one stays,
/// because it can also name a module of the program's own crate.
pub(crate) fn translate(filter: &str) -> String {
    let mut translated = filter.to_owned();
    for directive in filter.split(',') {
        if let Some(rest) = directive.trim().strip_prefix("troupemq::") {
            translated.extend([",troupemq_", rest]);
        }
    }
    translated
}

#[cfg(test)]
mod tests {
    use tracing::Level;
    use tracing_subscriber::filter::Targets;

    use super::*;

    #[test]
    fn a_crate_can_be_named_as_a_module_of_the_program() {
        let bootstrap = "troupemq_cluster::membership::bootstrap";
        for (filter, target, enabled) in [
            ("info,troupemq=debug", bootstrap, true),
            ("info,troupemq_cluster=debug", bootstrap, true),
            ("info,troupemq::cluster=debug", bootstrap, true),
            ("info,troupemq::cluster=debug", "troupemq_storage", false),
            ("info,troupemq::cluster::membership=debug", bootstrap, true),
            ("info,troupemq::cluster::transport=debug", bootstrap, false),
            ("debug,troupemq::cluster=off", bootstrap, false),
            (
                "troupemq::cluster::membership=off,troupemq::cluster=debug",
                bootstrap,
                false,
            ),
            (
                "info,troupemq::broker=debug",
                "troupemq::broker::stop",
                true,
            ),
        ] {
            let targets: Targets = translate(filter).parse().unwrap();
            assert_eq!(
                targets.would_enable(target, &Level::DEBUG),
                enabled,
                "{filter} {target}"
            );
        }
    }
}
