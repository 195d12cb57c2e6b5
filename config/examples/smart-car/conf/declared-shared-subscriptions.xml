<?xml version="1.0" encoding="UTF-8"?>
<!-- Queues expired messages from the first start, even with no analyst connected. Subscribe to
     $share/analysts/$expired/#. -->
<declared-shared-subscriptions>
    <subscription>
        <share-name>analysts</share-name>
        <topic-filter>$expired/#</topic-filter>
    </subscription>
</declared-shared-subscriptions>
