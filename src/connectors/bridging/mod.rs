//! What the Kafka bridge and the MQTT bridge share.
