<?xml version="1.0" encoding="UTF-8"?>
<!-- Posts the clients' connection events to a backend. See docs/webhook.md.

     Set WEBHOOK_URL, and WEBHOOK_SECRET to the output of: echo whsec_$(openssl rand -base64 32) -->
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
    <webhooks>
        <webhook>
            <name>client-events</name>
            <url>${WEBHOOK_URL}</url>
            <topic>$client-events/#</topic>
            <secret>${WEBHOOK_SECRET}</secret>
        </webhook>
    </webhooks>
</hivemq>
