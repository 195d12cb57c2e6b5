//! Public items of the crate `troupemq-lab` at commit f9ac5ac6.

items! { troupemq_lab: LabArgs run }
