<?xml version="1.0" encoding="UTF-8"?>
<!-- One user with the rights of the Helm chart's `operator`. Fill in the output of `troupemq password hash`. -->
<file-rbac>
    <users>
        <user>
            <name>operator</name>
            <password>PASSWORD_HASH</password>
            <roles><id>operators</id></roles>
        </user>
    </users>
    <roles>
        <role>
            <id>operators</id>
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
