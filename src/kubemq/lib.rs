//! KubeMQ's messaging patterns and its gRPC service.
