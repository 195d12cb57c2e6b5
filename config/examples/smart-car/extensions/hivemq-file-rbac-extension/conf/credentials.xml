<?xml version="1.0" encoding="UTF-8"?>
<!-- For testing only: each password is the user name followed by -secret. Hash your own with
     `troupemq password hash`. -->
<file-rbac>
    <users>
        <!-- A car logs in with its vehicle identification number. -->
        <user>
            <name>vin-1001</name>
            <password>TGsyYnpKak9aaWN5d3gySFh3YjVheWR1dThqVEdUT3o=:10000:L02w2qDQNkLQV8QNoocZ99b/p7eu0yjGIYg9o6MUhBDJ4uikwuEmxzY8X7wjlUSrZfGGWv6yjLrMUjnhJhDI7Q==</password>
            <roles><id>cars</id></roles>
        </user>
        <user>
            <name>vin-1002</name>
            <password>MnJBaU16bEFlQUVTYUFRWXYyNDJkUkxmUWNDZjlXUnc=:10000:XbL/gY+xbHJleTNuwXPfhdgnyT5Ipwb32Wd8gaLR4kVUSsX1wjtz7zt5N/G+ATjkE2zmnE54LuLwCGNF9cdJiQ==</password>
            <roles><id>cars</id></roles>
        </user>
        <!-- A customer using the app. -->
        <user>
            <name>anna</name>
            <password>eDE3b0J0ZkJESHI1dlNRM29iRDdoMjZhZzdNQnp2NVQ=:10000:9Kk61I7B4kJpN8f1jLadPJmo+rmehwlqrurT7RCQ7NN/jDpIDIIVIHKPQdDG1+L3U0t7Uo0WQfGkxTzaxNKKZw==</password>
            <roles><id>owner-of-vin-1001</id></roles>
        </user>
        <user>
            <name>analyst</name>
            <password>ZFZoNERtc1ZIWHVJY3I5amNCVmVTOXN3V1JWNDBNMUg=:10000:F2pD7Hcu3MrRKiyg4pW6WY0zrPGUVU4Y/ViybUPq6vhn3+mhPjJkvgPPPehy6uqOrQMbm/brCbNDhCKjuqQ6Kw==</password>
            <roles><id>analysts</id></roles>
        </user>
    </users>
    <roles>
        <!-- A car receives only its own requests. No permission starts with $, so cars cannot read
             $expired. -->
        <role>
            <id>cars</id>
            <permissions>
                <permission><topic>cars/${{username}}/unlock</topic><activity>SUBSCRIBE</activity><shared-subscription>NOT_SHARED</shared-subscription></permission>
                <permission><topic>cars/${{username}}/state</topic><activity>PUBLISH</activity></permission>
            </permissions>
        </role>
        <!-- QoS 1 and never retained: a retained request would open the door on the next
             connect. -->
        <role>
            <id>owner-of-vin-1001</id>
            <permissions>
                <permission><topic>cars/vin-1001/unlock</topic><activity>PUBLISH</activity><qos>ONE</qos><retain>NOT_RETAINED</retain></permission>
                <permission><topic>cars/vin-1001/state</topic><activity>SUBSCRIBE</activity></permission>
            </permissions>
        </role>
        <!-- Only $expired. It must be named: a first-level wildcard does not cover $ topics. -->
        <role>
            <id>analysts</id>
            <permissions>
                <permission><topic>$expired/#</topic><activity>SUBSCRIBE</activity></permission>
            </permissions>
        </role>
    </roles>
</file-rbac>
