<?xml version="1.0" encoding="UTF-8"?>
<!-- For testing only: the passwords are analyst-secret and device-secret. Hash your own with
     `troupemq password hash`. -->
<file-rbac>
    <users>
        <user>
            <name>analyst</name>
            <password>ZUdFdmM5Smd3ZjRTS2Nld0pYY1ZWMGdKajIxc2Mzb2Y=:10000:VNGlTXFudZoEg313kxSBLoHFM4OA5k2tQF2naT4DdGQGxL5byLy/a4ocp/yR/zaz3YDZ6dZvdGeqkkqqqOYE2Q==</password>
            <roles><id>analysts</id></roles>
        </user>
        <user>
            <!-- Key for the MQTT 5 method SCRAM-SHA-256. Specific to TroupeMQ. -->
            <name>device</name>
            <scram-sha-256>10000:GhcOq7p7hKtpEH7ERZNdqw==:k/FeuFwjS7sZ7dUmIaQRcNatBg4JxvWWAq5dtX7fWGI=:D/pZyFlP5MrP+UfpyrShZ4zmwFKwcFANdJQmU4DNCtU=</scram-sha-256>
            <roles><id>devices</id></roles>
        </user>
    </users>
    <roles>
        <role>
            <id>devices</id>
            <permissions>
                <permission><topic>devices/${{clientid}}/#</topic></permission>
                <permission><topic>news/#</topic><activity>SUBSCRIBE</activity></permission>
            </permissions>
        </role>
        <role>
            <id>analysts</id>
            <permissions>
                <permission><topic>#</topic></permission>
                <!-- A first-level wildcard does not cover $ topics. -->
                <permission><topic>$expired/#</topic><activity>SUBSCRIBE</activity></permission>
                <permission><topic>$dropped/#</topic><activity>SUBSCRIBE</activity></permission>
                <permission><topic>$dead/#</topic><activity>SUBSCRIBE</activity></permission>
                <permission><topic>$client-events/#</topic><activity>SUBSCRIBE</activity></permission>
            </permissions>
        </role>
    </roles>
</file-rbac>
