<?xml version="1.0" encoding="UTF-8"?>
<hivemq>
    <listeners>
        <tcp-listener>
            <port>1883</port>
            <bind-address>127.0.0.1</bind-address>
        </tcp-listener>
    </listeners>
    <http>
        <port>8080</port>
        <bind-address>127.0.0.1</bind-address>
    </http>
</hivemq>
