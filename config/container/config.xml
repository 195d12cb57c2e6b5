<?xml version="1.0" encoding="UTF-8"?>
<!-- The container image's configuration. Mount your own file over it, or set these variables:

     HIVEMQ_ALLOW_ALL_CLIENTS       true: admit every client, without a login
     TROUPEMQ_CLUSTER               true: run as a cluster node

     A cluster also needs these, with the same values on all nodes:

     TROUPEMQ_CLUSTER_SECRET        at least 16 characters
     TROUPEMQ_EXPECTED_NODES        the number of nodes that bootstrap the cluster (default 3)
     HIVEMQ_DNS_DISCOVERY_ADDRESS   a DNS name that resolves to all nodes

     Each container must keep its host name across restarts: it is the node's name and address.
     The image defines every variable that this file refers to. docs/containers.md lists them. -->
<hivemq>
    <listeners>
        <tcp-listener>
            <port>1883</port>
            <bind-address>0.0.0.0</bind-address>
        </tcp-listener>
        <websocket-listener>
            <port>8000</port>
            <bind-address>0.0.0.0</bind-address>
            <path>/mqtt</path>
        </websocket-listener>
    </listeners>

    <!-- Metrics, health and status page. Reachable from outside only if you publish the port. -->
    <http>
        <port>8080</port>
        <bind-address>0.0.0.0</bind-address>
    </http>

    <security>
        <!-- Add users with `troupemq user add`. -->
        <authentication>
            <built-in>
                <unless-allow-all-clients>true</unless-allow-all-clients>
            </built-in>
        </authentication>
    </security>

    <cluster>
        <enabled>${TROUPEMQ_CLUSTER}</enabled>
        <secret>${TROUPEMQ_CLUSTER_SECRET}</secret>
        <expected-nodes>${TROUPEMQ_EXPECTED_NODES}</expected-nodes>
        <discovery>
            <!-- Discovers peers by resolving HIVEMQ_DNS_DISCOVERY_ADDRESS. -->
            <extension/>
        </discovery>
    </cluster>

    <persistence>
        <mode>file</mode>
    </persistence>

    <event-log>
        <folder>/opt/hivemq/log</folder>
    </event-log>

    <mqtt>
        <queued-messages>
            <!-- A shared subscription without members keeps its messages for this many seconds. -->
            <grace-period>300</grace-period>
        </queued-messages>
    </mqtt>

    <mqtt-addons>
        <expired-messages-topic>
            <enabled>true</enabled>
        </expired-messages-topic>
        <dropped-messages-topic>
            <enabled>true</enabled>
        </dropped-messages-topic>
        <dead-messages-topic>
            <enabled>true</enabled>
        </dead-messages-topic>
        <client-lifecycle-topic>
            <enabled>true</enabled>
        </client-lifecycle-topic>
    </mqtt-addons>
</hivemq>
