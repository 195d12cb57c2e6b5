<?xml version="1.0" encoding="UTF-8"?>
<!-- Example: track when and why gateways connect and disconnect. Each customer can see the events
     of its own gateways. -->
<hivemq>
    <listeners>
        <!-- Gateways on the internet. -->
        <tls-tcp-listener>
            <port>8883</port>
            <bind-address>0.0.0.0</bind-address>
            <name>internet</name>
            <tls>
                <keystore>
                    <!-- PEM files, relative to this file. ../../certificate.sh creates a test
                         pair. -->
                    <path>tls.crt</path>
                    <private-key-path>tls.key</private-key-path>
                </keystore>
            </tls>
        </tls-tcp-listener>
        <!-- Gateways on the leased line. -->
        <tcp-listener>
            <port>1884</port>
            <bind-address>0.0.0.0</bind-address>
            <name>leased-line</name>
        </tcp-listener>
        <!-- For local tools. Requires a login like the other listeners. -->
        <tcp-listener>
            <port>1883</port>
            <bind-address>127.0.0.1</bind-address>
            <name>local</name>
        </tcp-listener>
    </listeners>

    <!-- Metrics and health, local only. -->
    <http>
        <port>8080</port>
        <bind-address>127.0.0.1</bind-address>
    </http>

    <mqtt>
        <session-expiry>
            <max-interval>604800</max-interval>
        </session-expiry>
        <message-expiry>
            <!-- Seconds. Events have no expiry of their own; discard unread ones after a week. -->
            <max-interval>604800</max-interval>
        </message-expiry>
        <queued-messages>
            <!-- Shared by the analysts. Holds a night of reconnects at two events each. -->
            <max-queue-size>10000</max-queue-size>
            <strategy>discard-oldest</strategy>
        </queued-messages>
        <packets>
            <max-packet-size>262144</max-packet-size>
        </packets>
        <keep-alive>
            <!-- Seconds. Detects a silent gateway after 90 s. -->
            <max-keep-alive>60</max-keep-alive>
            <allow-unlimited>false</allow-unlimited>
        </keep-alive>
    </mqtt>

    <restrictions>
        <max-client-id-length>128</max-client-id-length>
        <max-topic-length>512</max-topic-length>
        <!-- Milliseconds allowed between opening a connection and CONNECT. -->
        <no-connect-idle-timeout>10000</no-connect-idle-timeout>
    </restrictions>

    <!-- Sessions and queued messages survive a restart. -->
    <persistence>
        <mode>file</mode>
    </persistence>

    <mqtt-addons>
        <client-lifecycle-topic>
            <enabled>true</enabled>
            <!-- The user name identifies the customer, so each customer gets one topic. -->
            <identifier>
                <username/>
            </identifier>
            <!-- Without <triggers>, all connects and disconnects are published. -->
        </client-lifecycle-topic>
    </mqtt-addons>
</hivemq>
