<?xml version="1.0" encoding="UTF-8"?>
<!-- Stores sensor readings and the clients' connection events in MongoDB. See docs/mongodb.md.

     Set MONGODB_URI, for example to mongodb://127.0.0.1:27017. -->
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
    <mongodb>
        <uri>${MONGODB_URI}</uri>
        <mongo-sink>
            <topic>sensors/#</topic>
            <database>iot</database>
            <collection>readings</collection>
        </mongo-sink>
        <mongo-sink>
            <topic>$client-events/#</topic>
            <database>iot</database>
            <collection>connections</collection>
        </mongo-sink>
    </mongodb>
</hivemq>
