<?xml version="1.0" encoding="UTF-8"?>
<!-- For testing only: each password is the user name followed by -secret. Hash your own with
     `troupemq password hash`. -->
<file-rbac>
    <users>
        <!-- A device logs in with its serial number. -->
        <user>
            <name>sn-42</name>
            <password>ZmNUNzFGYWtIelN2SUN3NTRSUFlBUGFQSG1GVUxKZFE=:10000:hEbjeoQPEd5zYmJNJNUBeQvIV1CuDRYMCFMparGid9IcRSu0bYyXW/B+GniUyQe4rtjzFqZNWrMYTN54WGe4BA==</password>
            <roles><id>devices</id></roles>
        </user>
        <user>
            <name>sn-43</name>
            <password>NzlsVUFnbzg1TGRNeTFzakhNZU52MDN6VnpiZzFERDQ=:10000:f3c9TywsU4rp222/V2opjZjen3rsBtwWNT2Hcdrj3Jaxj1Cnz6qEu475W/3LLyBDxZwVgQ5pghvh1QKTHGjQmg==</password>
            <roles><id>devices</id></roles>
        </user>
        <!-- Publishes a status message when a device is sold. -->
        <user>
            <name>shop</name>
            <password>TEZtZG1wYndvVkZ0M1ViajlzU1pMWVA1YUxHU2xUeFk=:10000:wB7WpStIBCan3meFIXMY/CKveXOxhCT84Ygh9rEpGEGYdLJAzI6k6Ao3cfafSsFGxUKa61Bu2yvhbZo8Nw5mmw==</password>
            <roles><id>shops</id></roles>
        </user>
        <!-- Welcomes the buyers. -->
        <user>
            <name>welcome</name>
            <password>V1ZBR2kyNmh5d1g3SExleThEZkplY28zY2ZBVjdrMTc=:10000:75bXD38QCeNL6H0oJH2HNc36pgByzMkibwMV+f0yWMhwV6m4ffzA3HIEKF5x48fiW2D4cKORY/ghDZ+1irZHJQ==</password>
            <roles><id>welcome</id></roles>
        </user>
        <user>
            <name>analyst</name>
            <password>cUV6a3huemRCcThOcWF0RnNweWlSZVBkU2JoV0FjSzY=:10000:wEmVh9m/C1KvkrVmppgdPYETjnZobp1xn1T2Wc81xtYOzNy9+lZtQ3jL3ZGwCm5T848X5D+M7wpWH7S59pPOOQ==</password>
            <roles><id>analysts</id></roles>
        </user>
    </users>
    <roles>
        <!-- A device reads its own topics and reports its activation. It cannot read $ topics. -->
        <role>
            <id>devices</id>
            <permissions>
                <permission><topic>devices/${{username}}/status</topic><activity>SUBSCRIBE</activity></permission>
                <permission><topic>devices/${{username}}/welcome</topic><activity>SUBSCRIBE</activity></permission>
                <permission><topic>devices/${{username}}/activated</topic><activity>PUBLISH</activity></permission>
            </permissions>
        </role>
        <role>
            <id>shops</id>
            <permissions>
                <permission><topic>devices/+/status</topic><activity>PUBLISH</activity><qos>ONE_TWO</qos><retain>NOT_RETAINED</retain></permission>
            </permissions>
        </role>
        <!-- Only the part of $dead that the service needs. -->
        <role>
            <id>welcome</id>
            <permissions>
                <permission><topic>$dead/devices/+/status</topic><activity>SUBSCRIBE</activity></permission>
                <permission><topic>devices/+/activated</topic><activity>SUBSCRIBE</activity></permission>
                <permission><topic>devices/+/welcome</topic><activity>PUBLISH</activity></permission>
            </permissions>
        </role>
        <!-- Only $dead. It must be named: a first-level wildcard does not cover $ topics. -->
        <role>
            <id>analysts</id>
            <permissions>
                <permission><topic>$dead/#</topic><activity>SUBSCRIBE</activity></permission>
            </permissions>
        </role>
    </roles>
</file-rbac>
