<?xml version="1.0" encoding="UTF-8"?>
<!-- A backend that was written for EMQX decides logins, topics and tenants. See README.md. -->
<hivemq>
    <listeners>
        <tcp-listener>
            <port>1883</port>
            <bind-address>127.0.0.1</bind-address>
            <!-- The backend answers each login with the client's prefix, which is empty for the platform. -->
            <mount-point>${{attr.team}}</mount-point>
        </tcp-listener>
    </listeners>
    <http>
        <port>8080</port>
    </http>
    <mqtt>
        <shared-subscriptions>
            <!-- The platform's workers subscribe to $queue/..., and each device stays with one of them. -->
            <queue-prefix>true</queue-prefix>
            <strategy>hash_clientid</strategy>
        </shared-subscriptions>
    </mqtt>
    <security>
        <on-denied-publish>refuse</on-denied-publish>
        <users-without-prefix>
            <name>platform</name>
        </users-without-prefix>
        <authentication>
            <http>
                <url>http://127.0.0.1:3000/auth</url>
                <header>
                    <name>x-internal-token</name>
                    <value>${BACKEND_TOKEN}</value>
                </header>
                <field>
                    <name>clientId</name>
                    <value>${{clientid}}</value>
                </field>
                <authorize>
                    <url>http://127.0.0.1:3000/acls</url>
                </authorize>
            </http>
        </authentication>
    </security>
</hivemq>
