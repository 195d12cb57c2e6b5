//! Connectors between the broker and external systems.
