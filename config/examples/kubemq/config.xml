<?xml version="1.0" encoding="UTF-8"?>
<!-- Devices speak MQTT with KubeMQ's topic grammar, and services use a KubeMQ SDK. -->
<hivemq>
    <listeners>
        <tcp-listener>
            <port>1883</port>
            <bind-address>127.0.0.1</bind-address>
            <topic-grammar>kubemq</topic-grammar>
        </tcp-listener>
    </listeners>

    <kubemq>
        <default-pattern>events</default-pattern>
        <grpc>
            <port>50000</port>
            <bind-address>127.0.0.1</bind-address>
        </grpc>
    </kubemq>

    <!-- Metrics, health and /api/mqtt/connections. -->
    <http>
        <port>8080</port>
        <bind-address>127.0.0.1</bind-address>
    </http>
</hivemq>
