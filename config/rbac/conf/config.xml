<?xml version="1.0" encoding="UTF-8"?>
<!-- One node with password authentication, laid out like a HiveMQ home directory. File RBAC is
     enabled because ../extensions/hivemq-file-rbac-extension exists; the users are in its
     conf/credentials.xml. -->
<hivemq>
    <listeners>
        <tcp-listener>
            <port>1883</port>
            <bind-address>127.0.0.1</bind-address>
        </tcp-listener>
    </listeners>
    <mqtt-addons>
        <expired-messages-topic><enabled>true</enabled></expired-messages-topic>
        <dropped-messages-topic><enabled>true</enabled></dropped-messages-topic>
        <dead-messages-topic><enabled>true</enabled></dead-messages-topic>
        <client-lifecycle-topic><enabled>true</enabled></client-lifecycle-topic>
    </mqtt-addons>
</hivemq>
