<?xml version="1.0" encoding="UTF-8"?>
<!-- For testing only: each password is the user name followed by -secret. Hash your own with
     `troupemq password hash`. -->
<file-rbac>
    <users>
        <!-- Drivers log in with their driver card. -->
        <user>
            <name>driver-1</name>
            <password>MDcwTXlDbUdXTXNCU0V1Q09ZczRLY1ZCTFNTaUtsNTQ=:10000:vw1V5cg7FWPTWtqF5W5sJUbUa/WGNWNaP7O2yv1zpfOg0MpF+gx+599KeQHXTknHjYjACn7xZA84LZR4OiHTZA==</password>
            <roles><id>drivers</id></roles>
        </user>
        <user>
            <name>driver-2</name>
            <password>OUtXZnBvaHRVZ0V1NWZyV3F1Qmw1eG44aWljdGJDYWY=:10000:qROUnAeeBB/1HI55tEUBbgTiTfttJikjd92QCM5MqEmGZAvdCNUCoOWFwwLRLvuxD1dwSW4UhtgbNVLluA6Wdw==</password>
            <roles><id>drivers</id></roles>
        </user>
        <user>
            <name>driver-3</name>
            <password>NUhnVG4wQUcwQnRQTjBuUzZQbzFTblU2cFZRYllmSWs=:10000:Kwr+ImValREyBAbPdRdin8yGd9VNSG8s4njHaKJgFKs7eERnzoPVM1TZfkMXNIz8jB8sZr6o44ydaRpp6nc14A==</password>
            <roles><id>drivers</id></roles>
        </user>
        <user>
            <name>driver-4</name>
            <password>WjBNeGRzWGVMbnFQYWhUWjI3blJ3d1pkNUVrSE4wblk=:10000:Wpo/TsRvst8HPM98aoKugZ5C+EBjLJ4N4aZqruitQUpc02QTwqs6VgGbxmg4IZVgj5SICi+8Ki1xsGt25HPoiQ==</password>
            <roles><id>drivers</id></roles>
        </user>
        <!-- Stores the records. -->
        <user>
            <name>reporting</name>
            <password>WW93QVJuNEdRZ24xWEhCdnYwNWw2UVFBaDNxM0hlR2U=:10000:5sa3vo2811DEELw++TeJjZ83T11XkmllD1UrvyUvz8IJiMI7u+Hkzkf1KdtxtTa4biKTG+W9KePWHHm1/MdGAw==</password>
            <roles><id>reporting</id></roles>
        </user>
        <!-- Stores the records that the reporting service missed. -->
        <user>
            <name>archive</name>
            <password>bWtoSGNRZEpFcWFMNUVqcVp4SmlRUE5kNFRBV0FiOEo=:10000:T/7gww5RHNokdn5wUNOkV1lgLXSTzKQXRz8wSKZkIGvfYxPI5xnYvl14oiHmMmwbhN6L5EV70LSRZRvtF3V3cg==</password>
            <roles><id>analysts</id></roles>
        </user>
    </users>
    <roles>
        <!-- Drivers publish their own records with QoS 1 or 2, because QoS 0 can be lost. -->
        <role>
            <id>drivers</id>
            <permissions>
                <permission><topic>drivers/${{username}}/times</topic><activity>PUBLISH</activity><qos>ONE_TWO</qos><retain>NOT_RETAINED</retain></permission>
            </permissions>
        </role>
        <role>
            <id>reporting</id>
            <permissions>
                <permission><topic>drivers/+/times</topic><activity>SUBSCRIBE</activity><qos>ONE_TWO</qos></permission>
            </permissions>
        </role>
        <!-- Only $dropped. It must be named: a first-level wildcard does not cover $ topics. -->
        <role>
            <id>analysts</id>
            <permissions>
                <permission><topic>$dropped/#</topic><activity>SUBSCRIBE</activity></permission>
            </permissions>
        </role>
    </roles>
</file-rbac>
