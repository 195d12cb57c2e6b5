<?xml version="1.0" encoding="UTF-8"?>
<!-- Admits every client, and stores all messages and connection events in the PostgreSQL server of compose.yaml.
     Its password is in POSTGRESQL_PASSWORD. -->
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
        <allow-anonymous>
            <enabled>true</enabled>
        </allow-anonymous>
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

    <postgresql>
        <url>postgresql://troupemq@postgresql:5432/troupemq?sslmode=disable</url>
        <password><![CDATA[${POSTGRESQL_PASSWORD}]]></password>
        <sink>
            <name>messages</name>
            <topic>#</topic>
            <table>messages</table>
        </sink>
        <sink>
            <name>connections</name>
            <topic>$client-events/#</topic>
            <table>connections</table>
        </sink>
    </postgresql>
</hivemq>
