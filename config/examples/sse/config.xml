<?xml version="1.0" encoding="UTF-8"?>
<!-- Streams sensor readings to a browser. See README.md. -->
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
        <payload-envelope>true</payload-envelope>
        <!-- Keeps the last reading of each sensor, also while no page is open. -->
        <subscriptions>
            <topic>sensors/#</topic>
            <qos>1</qos>
        </subscriptions>
        <!-- A stream of alarms/# gets only readings above 30. -->
        <pipeline>
            <topic>alarms/#</topic>
            <stages>
                <type>filter</type>
                <jsonpath>$.value</jsonpath>
                <condition>&gt; 30</condition>
            </stages>
        </pipeline>
    </sse>
</hivemq>
