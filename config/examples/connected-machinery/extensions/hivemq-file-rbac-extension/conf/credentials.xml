<?xml version="1.0" encoding="UTF-8"?>
<!-- For testing only: each password is the user name followed by -secret. Hash your own with
     `troupemq password hash`. -->
<file-rbac>
    <users>
        <!-- Customers. Each gateway logs in with its customer's name and a fixed client ID. -->
        <user>
            <name>acme</name>
            <password>VVhSU3QwNGZwMm9welpiNUZtcE12YlBtaldBSzRYN0k=:10000:hFw8DORNOkQ1lvMEmN11MuWSWdrGHGk0E3grOo2hU5pzyhOA6dAzEeBjNLw+Aos/hKdUvliR6mdQf5NKQqfHnA==</password>
            <roles><id>customers</id></roles>
        </user>
        <user>
            <name>globex</name>
            <password>eFZ1VXJXdGRBbTBraDdSbkV3QnAyZUxGUWNzbVkwM2s=:10000:bTtgIlgw317cTfIn/7GiBA7Vysyu3+m7PPetxdWxamVSzKqHnCUS4kdV/ydvsNK97M4PIc3BWISdbiIqaI9bNQ==</password>
            <roles><id>customers</id></roles>
        </user>
        <!-- The machine builder. -->
        <user>
            <name>analyst</name>
            <password>UEVmVWhoVm01UVRhajdMak1FUjJXQXpPUXVZRDc4WUM=:10000:J0SwqY+fyH1NOT0XpjIy+rfpLUqqiOuZqG4qagiafjBoHpfYgSbePYFvN+AnbydtY4UOmtcx5Fx55GEmtVHzcg==</password>
            <roles><id>analysts</id></roles>
        </user>
    </users>
    <roles>
        <!-- A customer's own machines and event topic. A wildcard would expose other customers'
             events. -->
        <role>
            <id>customers</id>
            <permissions>
                <permission><topic>machines/${{username}}/#</topic></permission>
                <permission><topic>$client-events/all/username/${{username}}</topic><activity>SUBSCRIBE</activity></permission>
            </permissions>
        </role>
        <!-- Only $client-events. It must be named: a first-level wildcard does not cover $
             topics. -->
        <role>
            <id>analysts</id>
            <permissions>
                <permission><topic>$client-events/#</topic><activity>SUBSCRIBE</activity></permission>
            </permissions>
        </role>
    </roles>
</file-rbac>
