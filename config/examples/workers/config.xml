<?xml version="1.0" encoding="UTF-8"?>
<!-- Publishes the jobs that workers refuse on $dropped. See README.md. -->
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
        <dropped-messages-topic>
            <enabled>true</enabled>
        </dropped-messages-topic>
    </mqtt-addons>
</hivemq>
