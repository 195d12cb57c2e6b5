<?xml version="1.0" encoding="UTF-8"?>
<!-- Node 1 of a three-node cluster on one machine. Give each node its own data directory. -->
<hivemq>
    <listeners>
        <tcp-listener>
            <port>1883</port>
            <bind-address>127.0.0.1</bind-address>
        </tcp-listener>
        <websocket-listener>
            <port>8000</port>
            <bind-address>127.0.0.1</bind-address>
            <path>/mqtt</path>
            <!-- Keeps the pages of other sites from using this node through a browser on this machine. -->
            <allowed-origins>
                <origin>loopback</origin>
            </allowed-origins>
        </websocket-listener>
    </listeners>

    <!-- Metrics and health. -->
    <http>
        <port>8080</port>
        <bind-address>127.0.0.1</bind-address>
    </http>

    <!-- The REST API and the web console. On the loopback interface they need no login. -->
    <rest-api>
        <enabled>true</enabled>
        <listeners>
            <http>
                <port>8888</port>
                <bind-address>127.0.0.1</bind-address>
            </http>
        </listeners>
    </rest-api>

    <cluster>
        <enabled>true</enabled>
        <node-name>node1</node-name>
        <!-- This secret is public. Use it only on the loopback interface. -->
        <secret>local-try-out-only-not-a-secret</secret>
        <transport>
            <tcp>
                <bind-address>127.0.0.1</bind-address>
                <bind-port>7001</bind-port>
            </tcp>
        </transport>
        <discovery>
            <static>
                <node>
                    <host>127.0.0.1</host>
                    <port>7001</port>
                </node>
                <node>
                    <host>127.0.0.1</host>
                    <port>7002</port>
                </node>
                <node>
                    <host>127.0.0.1</host>
                    <port>7003</port>
                </node>
            </static>
        </discovery>
    </cluster>

    <persistence>
        <mode>file</mode>
    </persistence>

    <mqtt>
        <queued-messages>
            <!-- A shared subscription without members keeps its messages for this many seconds. -->
            <grace-period>300</grace-period>
        </queued-messages>
    </mqtt>

    <mqtt-addons>
        <expired-messages-topic>
            <enabled>true</enabled>
        </expired-messages-topic>
        <dropped-messages-topic>
            <enabled>true</enabled>
        </dropped-messages-topic>
        <dead-messages-topic>
            <enabled>true</enabled>
        </dead-messages-topic>
        <client-lifecycle-topic>
            <enabled>true</enabled>
        </client-lifecycle-topic>
        <presence-topic>
            <enabled>true</enabled>
        </presence-topic>
        <cluster-events-topic><enabled>true</enabled></cluster-events-topic>
    </mqtt-addons>
</hivemq>
