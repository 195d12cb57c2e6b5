<?xml version="1.0" encoding="UTF-8"?>
<hivemq>
    <listeners>
        <tls-tcp-listener>
            <port>8883</port>
            <bind-address>0.0.0.0</bind-address>
            <tls>
                <keystore>
                    <path>/etc/troupemq/tls/tls.crt</path>
                    <private-key-path>/etc/troupemq/tls/tls.key</private-key-path>
                </keystore>
                <client-authentication-mode>NONE</client-authentication-mode>
            </tls>
        </tls-tcp-listener>
        <tls-websocket-listener>
            <port>8884</port>
            <bind-address>0.0.0.0</bind-address>
            <path>/mqtt</path>
            <tls>
                <keystore>
                    <path>/etc/troupemq/tls/tls.crt</path>
                    <private-key-path>/etc/troupemq/tls/tls.key</private-key-path>
                </keystore>
                <client-authentication-mode>NONE</client-authentication-mode>
            </tls>
        </tls-websocket-listener>
    </listeners>

    <!-- Metrics and the status page. -->
    <http>
        <port>8080</port>
        <bind-address>0.0.0.0</bind-address>
    </http>
    <!-- Metrics only, for Prometheus. -->
    <prometheus>
        <port>9399</port>
        <bind-address>0.0.0.0</bind-address>
        <metric-path>/metrics</metric-path>
    </prometheus>
    <!-- Health API for the probes. -->
    <health-api>
        <enabled>true</enabled>
        <listeners>
            <http>
                <port>8889</port>
                <bind-address>0.0.0.0</bind-address>
            </http>
        </listeners>
    </health-api>

    <security>
        <authentication>
            <!-- A mounted Secret with credentials.xml and an optional config.xml. -->
            <file-rbac>
                <folder>/etc/troupemq/users</folder>
            </file-rbac>
        </authentication>
    </security>

    <cluster>
        <enabled>true</enabled>
        <!-- The pod name is stable across restarts; its address is not. -->
        <node-name>${POD_NAME}</node-name>
        <secret>${TROUPEMQ_CLUSTER_SECRET}</secret>
        <transport>
            <tcp>
                <bind-address>0.0.0.0</bind-address>
                <bind-port>7000</bind-port>
                <!-- Resolved on every connect, in the pod's namespace. -->
                <external-address>${POD_NAME}.troupemq-peers</external-address>
            </tcp>
        </transport>
        <discovery>
            <extension>
                <address>troupemq-peers</address>
            </extension>
        </discovery>
        <expected-nodes>${EXPECTED_NODES}</expected-nodes>
    </cluster>

    <!-- The timeout must be less than terminationGracePeriodSeconds. -->
    <shutdown>
        <delay>0</delay>
        <clients-per-second>1000</clients-per-second>
        <timeout>26</timeout>
    </shutdown>

    <persistence>
        <mode>file</mode>
    </persistence>

    <mqtt>
        <queued-messages>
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
