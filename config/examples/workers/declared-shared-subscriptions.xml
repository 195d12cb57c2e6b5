<?xml version="1.0" encoding="UTF-8"?>
<!-- Queues the jobs while no worker runs, and the bad jobs until somebody reads them. -->
<declared-shared-subscriptions>
    <subscription>
        <share-name>resize</share-name>
        <topic-filter>jobs/#</topic-filter>
    </subscription>
    <subscription>
        <share-name>bad-jobs</share-name>
        <topic-filter>$dropped/jobs/#</topic-filter>
    </subscription>
</declared-shared-subscriptions>
