//! Authentication and topic permissions for callers that are not MQTT connections.
