<?xml version="1.0" encoding="UTF-8"?>
<!-- Example: drivers' working times are legal records and must not be lost, even if the reporting
     service is offline until its queue overflows. -->
<hivemq>
    <listeners>
        <!-- Trucks. -->
        <tls-tcp-listener>
            <port>8883</port>
            <bind-address>0.0.0.0</bind-address>
            <name>trucks</name>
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
            <!-- Seconds. Keeps the sessions of trucks and services for up to 30 days. -->
            <max-interval>2592000</max-interval>
        </session-expiry>
        <!-- No message-expiry, because records must not expire. -->
        <queued-messages>
            <!-- Records queued for the reporting service; the rest go to $dropped. The archive's
                 shared queue has the same limit. -->
            <max-queue-size>500</max-queue-size>
            <!-- Drops the newest message, so the service receives a sequence without gaps. -->
            <strategy>discard</strategy>
        </queued-messages>
        <receive-maximum>
            <server-receive-maximum>50</server-receive-maximum>
        </receive-maximum>
        <retained-messages>
            <!-- Records are events, so there is no state to retain for later subscribers. -->
            <enabled>false</enabled>
        </retained-messages>
        <packets>
            <max-packet-size>16384</max-packet-size>
        </packets>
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
        <dropped-messages-topic>
            <enabled>true</enabled>
        </dropped-messages-topic>
    </mqtt-addons>
</hivemq>
