//! The HTTP client of the connectors.
