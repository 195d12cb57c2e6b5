// The JSON of the API, as far as the console reads it. /api/v1/openapi.json has all fields. Browsers never load this file.

/**
 * @template Item
 * @typedef {{items: Item[], missingNodes?: string[]}} List
 */
/**
 * A part of a list, and the cursor of the next one.
 * @template Item
 * @typedef {List<Item> & {next: string | null}} Page
 */
/** @typedef {{count: number, upTo: string}} Selection What a request would remove. With `upTo`, it spares later items. */
/** @typedef {{name: string, role: "viewer" | "operator", anonymous: boolean, node: string}} Session */
/** @typedef {Record<"messagesIn" | "messagesOut" | "bytesIn" | "bytesOut" | "dropped" | "expired" | "dead", number>} Rates */
/** @typedef {Record<"limit" | "used" | "mark" | "counted" | "percent", number> & {full: boolean, parts: Record<string, number>}} Memory */
/** @typedef {{kind: string, message: string, names: string[]}} Attention */
/**
 * @typedef {object} Overview
 * @property {string} node
 * @property {"HEALTHY" | "DEGRADED" | "DOWN"} health
 * @property {string} summary
 * @property {string[]} warnings
 * @property {Attention[]} [attention] Older releases send none.
 * @property {string[]} [missingNodes]
 * @property {Record<"connections" | "sessions" | "subscriptions" | "retained" | "queued", number>} totals
 * @property {Record<string, number>} [cpuPercent]
 * @property {Record<string, {milliseconds: number, utilization: number, saturated: boolean}>} [flushes]
 * @property {Record<string, Memory>} [memory]
 * @property {Record<string, {throttled: number | null, rtt: Record<string, number>}>} [delays]
 * @property {Rates} perSecond
 * @property {ClusterNode[]} nodes
 * @property {Group[]} groups
 */
/**
 * @typedef {{name: string, address: string, state: "UP" | "DRAINING" | "STARTING" | "UNREACHABLE" | "DOWN", version?: string,
 *   connections: number, leads: string[], reading?: {perSecond: Rates, uptimeSeconds: number, memoryBytes: number,
 *   diskSizeBytes: number, diskFreeBytes: number, overloadLevel: number}}} ClusterNode
 */
/**
 * @typedef {{name: string, leader?: string, term: number, margin: number, voters: string[], learners: string[],
 *   unreachable: string[], lag: number, sessions?: number, queued?: number, retained?: number}} Group
 */
/**
 * @typedef {Record<keyof Rates | "connectsAccepted" | "connectsRefused" | "queued" | "times", number[]> &
 *   {stepSeconds: number, connections: Record<string, number[]>, unknownConnections?: Record<string, number[]>}} Series
 */
/** @typedef {{group: string, to?: string, at?: string}} LeaderChange */
/**
 * @typedef {{node: string, cause: "LOST" | "DRAINED" | "STOPPED", startedAt: string, declaredDeadAt?: string,
 *   returnedAt?: string, removedAt?: string, leadership: LeaderChange[], leadershipRegained: LeaderChange[], observer: string,
 *   majorityLost: boolean, clients: {disconnected: number, reconnected: number, reconnectedTo: Record<string, number>,
 *   firstDisconnectedAt?: string, firstReconnectedAt?: string, medianReconnectedAt?: string, lastReconnectedAt?: string,
 *   incomplete: boolean}, id?: number, endedAt?: string, messagesDropped?: number, sessionsEnded?: number,
 *   clientsMissing?: number, droppedByReason?: Record<string, number>, start?: "ESTIMATED" | "MAJORITY_LOST"}} Failover
 */
/**
 * @typedef {{id: string, connected: boolean, node?: string, username?: string, sourceIp?: string, mqttVersion?: string,
 *   connectedAt?: string, messageQueueSize: number, subscriptionCount: number, findings?: string[], mountPoint?: string, clientId?: string}} ClientItem
 */
/**
 * @typedef {{id: string, connected: boolean, sessionExpiryInterval: number, connectedAt?: string, messageQueueSize: number,
 *   willPresent: boolean, holdingPublishers?: boolean,
 *   lastConnection?: {username?: string, sourceIp?: string, mqttVersion: string, connectedAt: string, disconnectedAt?: string},
 *   restrictions?: {maxMessageSize?: number, maxQueueSize: number, queuedMessageStrategy: string},
 *   connection?: {keepAlive?: number, mqttVersion: string, connectedListenerId?: string, connectedNodeId: string,
 *   username?: string, cleanStart?: boolean, sourceIp?: string, tlsInformation?: {cipherSuite: string, tlsVersion: string,
 *   certificateInformation?: {commonName?: string, validUntil: string}}}, mountPoint?: string, clientId?: string}} Client
 */
/**
 * @typedef {{at: string, type: "CONNECTED" | "DISCONNECTED", node: string, sourceIp?: string, username?: string,
 *   initiator?: string, reasonCode?: number, reason?: string, connectedMs?: number}} ClientEvent
 */
/**
 * @typedef {{topicFilter: string, qos: string, retainHandling: string, retainAsPublished: boolean, noLocal: boolean,
 *   subscriptionIdentifier?: number}} Subscription
 */
/** @typedef {{payload: string, payloadEncoding: "utf8" | "base64", payloadBytes: number}} Payload */
/**
 * @typedef {Payload & {topic: string, qos: number, retain: boolean, contentType?: string, responseTopic?: string, correlationData?: string,
 *   userProperties?: {name: string, value: string}[], publisher?: string, receivedAt: string, expiresAt?: string,
 *   payloadId?: string}} Message
 */
/**
 * @typedef {{kind: "DROPPED" | "EXPIRED" | "DEAD", reason: string, count: number, lastAt: string, examples: (Payload &
 *   {at: string, topic: string, qos: number, publisher?: string, receiver?: string, receiverIsClient: boolean})[]}} Undelivered
 */
/** @typedef {{owner: string, kind: string, messages: number, bytes: number, percent: number, graceEndsAt?: string}} Queue */
/** @typedef {{name: string, topic: string, hasMessage: boolean, descendants: number, descendantsCapped: boolean}} TopicLevel */
/**
 * @typedef {{id: string, shareName: string, topicFilter: string, declared: boolean, memberCount: number, connectedCount: number,
 *   messageQueueSize: number, queuedBytes: number, members?: {clientId: string, qos: string, node?: string}[]}} Shared
 */
/**
 * @typedef {{clientId?: string, address?: string, cause: string, reason?: string, createdBy?: string, createdAt: string,
 *   expiresAt?: string}} Ban
 */
/**
 * @typedef {{name: string, startAt: string, endAt: string, state: string, clientIdFilters?: {regex: string}[],
 *   topicFilters?: {regex: string}[]}} Trace
 */
/** @typedef {Record<"sessions" | "queuedMessages" | "retainedMessages" | "channels" | "channelMessages", number> & {accessItems?: number}} Contents */
/** @typedef {{kind: string, reason: string, detail: string, count: number, names: string[]}} LeftOut */
/**
 * @typedef {{id: string, createdAt: string, state: string, node: string, bytes?: number, failReason?: string,
 *   progress?: {phase: string, percent: number}, contents?: Contents, restored?: Contents, skipped?: Contents,
 *   leftOut?: LeftOut[], restoredUsers?: {count: number, names: string[]}, accessWithheld?: boolean, builtInUsersOff?: boolean}} Backup
 */
/**
 * @typedef {{name: string, kind: string, node: string, state: string, since: string, backlog: number, backlogBytes: number,
 *   backlogMax: number, oldestAgeMs?: number, lastError?: string, delivered: number, rejected: number, failures: number,
 *   destination?: string | null, topics?: string[], canReplay?: boolean, deadLetters?: number | null}} Connector
 */
/**
 * @typedef {{type: string, name: string, active: boolean, lastActivityAt: string, incomingMessages: number,
 *   outgoingMessages: number, messages: number, bytes: number, waiting: number, delayed: number, inFlight: number, consumers: number}} Channel
 */
/** @typedef {Payload & {sequence: number, clientId: string, metadata: string, receivedAt: string}} ChannelMessage */
/** @typedef {{time: string, node: string, text: string}} TraceLine */
/**
 * @typedef {{time: string, node: string, user: string, address: string | null, method: string, path: string,
 *   status: number | null, detail?: string, action: string[], sub?: string}} AuditEntry
 */
/** @typedef {{node: string, level: string}} LogLevel */
/** @typedef {{id: string, createdAt: string, bytes: number, node: string}} Archive */
/** @typedef {{name: string, roles: string[], deletedRoles?: string[], enabled: boolean, mechanisms: string[], clientIds?: string[], attributes?: Record<string, string>}} User */
/** @typedef {Record<"topic" | "activity" | "qos" | "retain" | "sharedSubscription" | "sharedGroup", string>} Permission */
/** @typedef {{id: string, permissions: Permission[]}} Role */
/** @typedef {{sha256: string, revokedAt: string, revokedBy: string, note?: string}} RevokedCertificate */
/** @typedef {{state: string, startedAt: string, users: number, done: number, warnings?: string[], failReason?: string}} Import */
/**
 * @typedef {{findings: Finding[],
 *   counters: {received: number, sent: number, inFlight: number, maxInFlight: number, lastPacketAt: string | null},
 *   permissions: {detail: string, rules: (Permission & {role: string})[]}, certificateSha256?: string, evictedClients: number,
 *   missingNodes?: string[], subscribed?: boolean, countedSince?: string}} Diagnosis
 */
/** @typedef {{kind: string, count: number, lastAt: string, detail: string, remedy: string}} Finding */
/** @typedef {{clientId: string, connected: boolean, exactId: boolean, findings: Finding[]}} ClientFindings */
/**
 * @typedef {Page<ClientFindings> & {total: number, kinds: {kind: string, clients: number, count: number}[], truncated: boolean,
 *   evictedClients: number, countedSince?: string}} FindingList
 */
/**
 * @typedef {Page<{clientId: string, username?: string, disconnectedAt?: string, messageQueueSize: number}> &
 *   Record<"total" | "messages" | "reconnected" | "undated", number> & {upTo: string}} Abandoned
 */
/** @typedef {{name: string, messagesPerSecond: number, bytesPerSecond: number}} BusiestRow */
/** @typedef {Record<"topics" | "publishers" | "subscribers", BusiestRow[]> & {missingNodes: string[]}} Busiest */
/** @typedef {{name: string, scheme: string, bindAddress: string, port: number, path: string, needsCertificate: boolean}} Listener */
/** @typedef {{listeners: Listener[], checksLogins: boolean, settings: Record<string, string>}} NodeDetails */
/** @typedef {{intervalSeconds: number, keep: number, nextAt: string, overdue: boolean, lastGoodAt?: string, failReason?: string}} Schedule */

export {};
