<?xml version="1.0" encoding="UTF-8"?>
<!-- Stores sensor readings and the clients' connection events in PostgreSQL. See docs/postgresql.md.

     Set POSTGRESQL_URL, for example to postgresql://broker:secret@127.0.0.1:5432/iot. The broker creates
     the table connections. Create the other one yourself:

     CREATE TABLE temperatures (at timestamptz NOT NULL, device text NOT NULL, celsius real NOT NULL); -->
<hivemq>
    <listeners>
        <tcp-listener>
            <port>1883</port>
            <bind-address>127.0.0.1</bind-address>
        </tcp-listener>
    </listeners>
    <mqtt-addons>
        <client-lifecycle-topic>
            <enabled>true</enabled>
        </client-lifecycle-topic>
    </mqtt-addons>
    <postgresql>
        <url><![CDATA[${POSTGRESQL_URL}]]></url>
        <sink>
            <name>temperatures</name>
            <topic>sensors/+/data</topic>
            <table>temperatures</table>
            <column><name>at</name><value>${received_at}</value></column>
            <column><name>device</name><value>${topic[1]}</value></column>
            <column><name>celsius</name><value>${payload.temperature}</value></column>
        </sink>
        <sink>
            <name>connections</name>
            <topic>$client-events/#</topic>
            <table>connections</table>
        </sink>
    </postgresql>
</hivemq>
