<?xml version="1.0" encoding="UTF-8"?>
<!-- Streams the presence of all clients to a browser. See README.md. -->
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
    <sse>
        <port>8090</port>
        <bind-address>127.0.0.1</bind-address>
    </sse>
    <mqtt-addons>
        <presence-topic>
            <enabled>true</enabled>
        </presence-topic>
    </mqtt-addons>
</hivemq>
