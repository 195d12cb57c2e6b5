# The TroupeMQ image: the binary, its shared libraries and its configuration.
#
#   docker build -t troupemq .                                  # optimised, with every feature
#   docker build --build-arg BUILD=quick -t troupemq:trial .    # the quick build of `make run`
#   docker build --build-arg BUILD=fat-lto -t troupemq .        # as published: a longer build that needs a little less CPU
#
# Folders, ports, user and environment match HiveMQ's image, so existing mounts and variables keep working (docs/containers.md).
# `make image` builds the last stage from a binary that is already built.

FROM rust:1.100-slim AS build
# AWS-LC, jemalloc, librdkafka and OpenSSL are built from source. The image gets the CA certificates, for connectors.
RUN apt-get update && apt-get install -y --no-install-recommends make perl g++ rsync ca-certificates && rm -rf /var/lib/apt/lists/*
COPY . /source
# build.sh describes these.
ARG BUILD=release
ARG FEATURES=
ARG CONFIG=
RUN --mount=type=cache,id=troupemq-registry,target=/usr/local/cargo/registry,sharing=locked \
    --mount=type=cache,id=troupemq-build,target=/cache,sharing=locked \
    /source/config/container/build.sh /cache /rootfs

FROM scratch
LABEL org.opencontainers.image.title="TroupeMQ" \
      org.opencontainers.image.description="A clustered MQTT broker that loses nothing it acknowledged" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="0.6.0"
COPY --from=build /rootfs/ /

# The first three fill placeholders in conf/config.xml.
ENV TROUPEMQ_CLUSTER=false \
    TROUPEMQ_CLUSTER_SECRET= \
    TROUPEMQ_EXPECTED_NODES=3 \
    PATH=/usr/local/bin

# Numeric, so that Kubernetes can verify that the user is not root. Group 0 can write only to data and log.
USER 10000:0
# `troupemq cluster status` in a container finds the node by ./data.
WORKDIR /opt/hivemq
VOLUME ["/opt/hivemq/data", "/opt/hivemq/log"]
# MQTT, WebSocket, HTTP, the optional metrics and health listeners, and the cluster transport.
EXPOSE 1883 8000 8080 9399 8889 7000
# The node stays a cluster member. With many clients it needs more than the default 10 s: use `docker stop --time 30`.
STOPSIGNAL SIGTERM
# Checks liveness, not readiness: some engines kill unhealthy containers, and a node may have to wait for its peers.
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s --retries=3 CMD ["troupemq", "health", "--liveness"]
ENTRYPOINT ["troupemq"]
CMD ["start", "--config", "/opt/hivemq/conf/config.xml", "--data", "/opt/hivemq/data"]
