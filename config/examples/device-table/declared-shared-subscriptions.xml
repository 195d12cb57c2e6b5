<?xml version="1.0" encoding="UTF-8"?>
<!-- Queues the events while no instance of table.py runs. -->
<declared-shared-subscriptions>
    <subscription>
        <share-name>table</share-name>
        <topic-filter>$client-events/#</topic-filter>
    </subscription>
</declared-shared-subscriptions>
