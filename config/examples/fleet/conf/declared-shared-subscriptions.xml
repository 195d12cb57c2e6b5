<?xml version="1.0" encoding="UTF-8"?>
<!-- Queues dropped messages from the first start, even with the archive offline. Subscribe to
     $share/archive/$dropped/#. -->
<declared-shared-subscriptions>
    <subscription>
        <share-name>archive</share-name>
        <topic-filter>$dropped/#</topic-filter>
    </subscription>
</declared-shared-subscriptions>
