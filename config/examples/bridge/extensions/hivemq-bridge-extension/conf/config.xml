<?xml version="1.0" encoding="UTF-8"?>
<hivemq-bridge-extension>
    <bridges>
        <bridge>
            <name>plant-7</name>
            <remote-broker>
                <connection>
                    <static>
                        <host>127.0.0.1</host>
                        <port>11883</port>
                    </static>
                </connection>
            </remote-broker>
            <topics>
                <!-- sensors/a becomes sites/plant-7/sensors/a on the remote broker. -->
                <topic>
                    <filter>sensors/#</filter>
                    <mode>PUB</mode>
                    <excludes>
                        <filter>sensors/debug/#</filter>
                    </excludes>
                    <destination>sites/${bridge.name}/{#}</destination>
                </topic>
                <!-- sites/plant-7/commands/a becomes commands/a here. -->
                <topic>
                    <filter>sites/plant-7/commands/#</filter>
                    <mode>SUB</mode>
                    <destination>{3-#}</destination>
                </topic>
            </topics>
        </bridge>
    </bridges>
</hivemq-bridge-extension>
