<?xml version="1.0" encoding="UTF-8"?>
<kafka-configuration xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:noNamespaceSchemaLocation="config.xsd">
    <kafka-clusters>
        <kafka-cluster>
            <id>cluster01</id>
            <bootstrap-servers>127.0.0.1:9092</bootstrap-servers>
        </kafka-cluster>
    </kafka-clusters>

    <mqtt-to-kafka-mappings>
        <mqtt-to-kafka-mapping>
            <id>telemetry</id>
            <cluster-id>cluster01</cluster-id>
            <mqtt-topic-filters>
                <mqtt-topic-filter>devices/+/telemetry</mqtt-topic-filter>
            </mqtt-topic-filters>
            <kafka-topic>telemetry</kafka-topic>
            <record-metadata>
                <enabled>true</enabled>
            </record-metadata>
        </mqtt-to-kafka-mapping>

        <!-- The add-on topics. -->
        <mqtt-to-kafka-mapping>
            <id>expired-topic-mapping</id>
            <cluster-id>cluster01</cluster-id>
            <mqtt-topic-filters>
                <mqtt-topic-filter>$expired/#</mqtt-topic-filter>
            </mqtt-topic-filters>
            <kafka-topic>expired-kafka-topic</kafka-topic>
        </mqtt-to-kafka-mapping>
        <mqtt-to-kafka-mapping>
            <id>dropped-topic-mapping</id>
            <cluster-id>cluster01</cluster-id>
            <mqtt-topic-filters>
                <mqtt-topic-filter>$dropped/#</mqtt-topic-filter>
            </mqtt-topic-filters>
            <kafka-topic>dropped-kafka-topic</kafka-topic>
        </mqtt-to-kafka-mapping>
        <mqtt-to-kafka-mapping>
            <id>dead-topic-mapping</id>
            <cluster-id>cluster01</cluster-id>
            <mqtt-topic-filters>
                <mqtt-topic-filter>$dead/#</mqtt-topic-filter>
            </mqtt-topic-filters>
            <kafka-topic>dead-kafka-topic</kafka-topic>
        </mqtt-to-kafka-mapping>
        <mqtt-to-kafka-mapping>
            <id>client-events-topic-mapping</id>
            <cluster-id>cluster01</cluster-id>
            <mqtt-topic-filters>
                <mqtt-topic-filter>$client-events/#</mqtt-topic-filter>
            </mqtt-topic-filters>
            <kafka-topic>client-events-kafka-topic</kafka-topic>
        </mqtt-to-kafka-mapping>
    </mqtt-to-kafka-mappings>

    <kafka-to-mqtt-mappings>
        <!-- The key of a record names the device. -->
        <kafka-to-mqtt-mapping>
            <id>commands</id>
            <cluster-id>cluster01</cluster-id>
            <kafka-topics>
                <kafka-topic>commands</kafka-topic>
            </kafka-topics>
            <mqtt-topics>
                <mqtt-topic>devices/${KAFKA_KEY}/commands</mqtt-topic>
            </mqtt-topics>
        </kafka-to-mqtt-mapping>
    </kafka-to-mqtt-mappings>
</kafka-configuration>
