<?xml version="1.0" encoding="UTF-8"?>
<!-- Publishes an event for each connect and disconnect. See README.md. -->
<hivemq>
    <listeners>
        <tcp-listener>
            <port>1883</port>
            <bind-address>127.0.0.1</bind-address>
        </tcp-listener>
    </listeners>
    <http>
        <port>8080</port>
    </http>
    <mqtt-addons>
        <client-lifecycle-topic>
            <enabled>true</enabled>
        </client-lifecycle-topic>
    </mqtt-addons>
</hivemq>
