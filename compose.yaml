# Three nodes, a load generator that checks for message loss, and a watcher that prints every
# connect, disconnect and cluster event. The image has the quick build of `make run`, so do not
# measure with it. docker-compose 1.29 works too, with DOCKER_BUILDKIT=1.
#
#   docker compose up --build
#   docker compose kill node3          # in another terminal; its clients move to the other nodes
#   docker compose start node3
#   docker compose exec node1 troupemq cluster status
#   docker compose down --volumes      # removes the containers and their data
#
# Ports on 127.0.0.1: MQTT 1883, 1884 and 1885; status page and metrics 8080, 8081 and 8082.
# The console is at http://127.0.0.1:8888/console/. Log in as admin, with the password compose-try-out-only.
#
# To require logins, set your own secret and password, start only the nodes, and add the first device in the console:
#
#   export TROUPEMQ_CONFIG=secure TROUPEMQ_CONSOLE_PASSWORD=... TROUPEMQ_CLUSTER_SECRET=...
#   docker compose up --build node1 node2 node3
#
# To store all messages in PostgreSQL:
#
#   TROUPEMQ_CONFIG=postgresql docker compose --profile postgresql up --build
#   docker compose exec postgresql psql -U troupemq -c 'SELECT count(*) FROM messages'

x-node: &node
  image: troupemq:trial
  pull_policy: never
  command: ["start", "--config", "/opt/hivemq/conf/${TROUPEMQ_CONFIG:-config}.xml", "--data", "/opt/hivemq/data"]
  restart: unless-stopped
  # Longer than shutdown/timeout in config.xml (25 s).
  stop_grace_period: 30s
  networks:
    default:
      aliases: [troupemq]
  healthcheck:
    # A readiness check that the load waits for. A failure does not restart the container.
    test: ["CMD", "troupemq", "health"]
    interval: 2s
    timeout: 5s
    retries: 30
  environment:
    TROUPEMQ_CLUSTER: "true"
    TROUPEMQ_EXPECTED_NODES: "3"
    # The default secret is public, so a node that requires logins refuses it.
    TROUPEMQ_CLUSTER_SECRET: ${TROUPEMQ_CLUSTER_SECRET:-compose-try-out-only-not-a-secret}
    HIVEMQ_DNS_DISCOVERY_ADDRESS: troupemq
    TROUPEMQ_CONSOLE_PASSWORD: ${TROUPEMQ_CONSOLE_PASSWORD:-}
    # These defaults are public too.
    TRIAL_CONSOLE_PASSWORD: ${TROUPEMQ_CONSOLE_PASSWORD:-compose-try-out-only}
    POSTGRESQL_PASSWORD: &postgresql-password ${POSTGRESQL_PASSWORD:-compose-try-out-only}

services:
  # The host name is the node name. It identifies the node and its data when its address changes.
  node1:
    <<: *node
    # Builds the image of all nodes and of the load.
    build:
      context: .
      args:
        BUILD: quick
        # `all` adds Kafka, MongoDB, PostgreSQL and gRPC.
        FEATURES: ${FEATURES:-}
        # With `trial`, the image's config.xml has the console.
        CONFIG: ${TROUPEMQ_CONFIG:-trial}
    hostname: node1
    volumes: ["node1:/opt/hivemq/data"]
    ports: ["127.0.0.1:1883:1883", "127.0.0.1:8080:8080", "127.0.0.1:8888:8888"]
  node2:
    <<: *node
    hostname: node2
    volumes: ["node2:/opt/hivemq/data"]
    ports: ["127.0.0.1:1884:1883", "127.0.0.1:8081:8080", "127.0.0.1:8898:8888"]
  node3:
    <<: *node
    hostname: node3
    volumes: ["node3:/opt/hivemq/data"]
    ports: ["127.0.0.1:1885:1883", "127.0.0.1:8082:8080", "127.0.0.1:8899:8888"]

  # Load generator. Its clients use all three nodes and fail over between them. Exits with status 1
  # if an acknowledged message is lost.
  load:
    image: troupemq:trial
    pull_policy: never
    command: ["bench", "failover", "node1", "node2", "node3", "--pairs", "20", "--rate", "200", "--duration", "${LOAD_DURATION:-10m}"]
    healthcheck: {disable: true}
    depends_on: &ready
      node1: {condition: service_healthy}
      node2: {condition: service_healthy}
      node3: {condition: service_healthy}

  # Uses a persistent session, so it misses no events when its node fails.
  watcher:
    image: ${WATCHER_IMAGE:-eclipse-mosquitto:2}
    command: ["mosquitto_sub", "-h", "troupemq", "-V", "5", "-i", "watcher", "-c", "-x", "3600", "-q", "1", "-t", "$$client-events/#", "-t", "$$cluster-events/#", "-v"]
    restart: unless-stopped
    depends_on: *ready

  # The nodes do not wait for it: they queue the messages until it is up.
  postgresql:
    profiles: [postgresql]
    image: postgres:18
    restart: unless-stopped
    environment:
      POSTGRES_USER: troupemq
      POSTGRES_PASSWORD: *postgresql-password
    volumes: ["postgresql:/var/lib/postgresql"]

volumes:
  node1:
  node2:
  node3:
  postgresql:
