<?xml version="1.0" encoding="UTF-8"?>
<!-- Queues dead messages from the first start, even with no analyst connected. Subscribe to
     $share/analysts/$dead/#. -->
<declared-shared-subscriptions>
    <subscription>
        <share-name>analysts</share-name>
        <topic-filter>$dead/#</topic-filter>
    </subscription>
</declared-shared-subscriptions>
