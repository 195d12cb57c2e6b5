<?xml version="1.0" encoding="UTF-8"?>
<!-- Queues events from the first start, even with no analyst connected. Subscribe to
     $share/analysts/$client-events/#. -->
<declared-shared-subscriptions>
    <subscription>
        <share-name>analysts</share-name>
        <topic-filter>$client-events/#</topic-filter>
    </subscription>
</declared-shared-subscriptions>
