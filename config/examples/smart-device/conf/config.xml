<?xml version="1.0" encoding="UTF-8"?>
<!-- Example: a dead status message shows that a device was sold but not yet activated. A service
     greets the buyer on activation. -->
<hivemq>
    <listeners>
        <!-- Devices. -->
        <tls-tcp-listener>
            <port>8883</port>
            <bind-address>0.0.0.0</bind-address>
            <name>devices</name>
            <tls>
                <keystore>
                    <!-- PEM files, relative to this file. ../../certificate.sh creates a test
                         pair. -->
                    <path>tls.crt</path>
                    <private-key-path>tls.key</private-key-path>
                </keystore>
            </tls>
        </tls-tcp-listener>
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
            <!-- Seconds. A device that is offline for longer starts a new session. -->
            <max-interval>604800</max-interval>
        </session-expiry>
        <message-expiry>
            <max-interval>604800</max-interval>
        </message-expiry>
        <queued-messages>
            <!-- Per device and service, and shared by the analysts. -->
            <max-queue-size>1000</max-queue-size>
            <strategy>discard</strategy>
        </queued-messages>
        <packets>
            <max-packet-size>65536</max-packet-size>
        </packets>
        <keep-alive>
            <max-keep-alive>300</max-keep-alive>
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
        <dead-messages-topic>
            <enabled>true</enabled>
        </dead-messages-topic>
    </mqtt-addons>
</hivemq>
