<?xml version="1.0" encoding="UTF-8"?>
<!-- Example: a late unlock request must never open a car, and the manufacturer wants to see every
     request that expired. -->
<hivemq>
    <listeners>
        <!-- Cars. -->
        <tls-tcp-listener>
            <port>8883</port>
            <bind-address>0.0.0.0</bind-address>
            <name>cars</name>
            <tls>
                <keystore>
                    <!-- PEM files, relative to this file. ../../certificate.sh creates a test
                         pair. -->
                    <path>tls.crt</path>
                    <private-key-path>tls.key</private-key-path>
                </keystore>
            </tls>
        </tls-tcp-listener>
        <!-- The customers' app. -->
        <tls-websocket-listener>
            <port>8884</port>
            <bind-address>0.0.0.0</bind-address>
            <name>apps</name>
            <path>/mqtt</path>
            <tls>
                <keystore>
                    <!-- PEM files, relative to this file. ../../certificate.sh creates a test
                         pair. -->
                    <path>tls.crt</path>
                    <private-key-path>tls.key</private-key-path>
                </keystore>
            </tls>
        </tls-websocket-listener>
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
            <!-- Seconds. A car may be offline for two weeks. -->
            <max-interval>1209600</max-interval>
        </session-expiry>
        <message-expiry>
            <!-- Seconds. The app sets a shorter interval. All other messages, including those
                 queued for $expired, expire after an hour. -->
            <max-interval>3600</max-interval>
        </message-expiry>
        <queued-messages>
            <!-- Per car, and shared by the analysts. A car's queue holds seconds of requests; the
                 analysts' queue holds an hour of expired ones. -->
            <max-queue-size>1000</max-queue-size>
            <strategy>discard</strategy>
        </queued-messages>
        <packets>
            <max-packet-size>16384</max-packet-size>
        </packets>
        <keep-alive>
            <!-- Seconds. Detects a silent car after 90 s. -->
            <max-keep-alive>60</max-keep-alive>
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
        <expired-messages-topic>
            <enabled>true</enabled>
        </expired-messages-topic>
    </mqtt-addons>
</hivemq>
