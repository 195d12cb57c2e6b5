<?xml version="1.0" encoding="UTF-8"?>
<!-- The built-in default of `troupemq start`: one node, reachable only from this machine.
     `troupemq init` writes a file with logins. -->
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

    <!-- The REST API and the web console. On the loopback interface they need no login, as long as MQTT needs none. -->
    <rest-api>
        <enabled>true</enabled>
        <listeners>
            <http>
                <port>8888</port>
                <bind-address>127.0.0.1</bind-address>
            </http>
        </listeners>
    </rest-api>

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
    </mqtt-addons>
</hivemq>
