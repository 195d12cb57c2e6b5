<?xml version="1.0" encoding="UTF-8"?>
<!-- The config.xml of compose.yaml's image. It admits every client, and has $cluster-events and the console on port 8888.
     Log in there as admin, with the password in TRIAL_CONSOLE_PASSWORD. -->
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

    <rest-api>
        <enabled>true</enabled>
        <listeners>
            <http>
                <port>8888</port>
                <bind-address>0.0.0.0</bind-address>
            </http>
        </listeners>
        <auth>
            <users>
                <user>
                    <name>admin</name>
                    <password><![CDATA[${TRIAL_CONSOLE_PASSWORD}]]></password>
                    <role>operator</role>
                </user>
            </users>
        </auth>
    </rest-api>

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
        <cluster-events-topic>
            <enabled>true</enabled>
        </cluster-events-topic>
    </mqtt-addons>
</hivemq>
