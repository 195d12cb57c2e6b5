//! Public items of the crate `troupemq-mqtt` at commit f9ac5ac6.

items! {
    troupemq_mqtt: Delivery GroupId Message Origin Packet ProtocolVersion PublishRefusal QoS ReasonCode ShareName Source
    SubscriptionFilter SubscriptionIds UserProperties codec delivery message packet property reason_code refusal topic_filter
    topic_name
}
items! {
    troupemq_mqtt::codec: DecodeError Frame MAX_PACKET_SIZE connect_version decode decode_bare_ack disconnect_code_from_client
    encode encode_publish_header encoded_len frame has_discouraged v3_return_code
}
items! { troupemq_mqtt::delivery: Delivery GroupId Source SubscriptionIds }
items! { troupemq_mqtt::message: Message Origin }
items! {
    troupemq_mqtt::packet: Auth AuthProperties Connack ConnackProperties Connect ConnectProperties Disconnect
    DisconnectProperties Packet PacketId ProtocolVersion Publish PublishAck PublishProperties QoS RetainHandling Suback
    Subscribe SubscriptionOptions SubscriptionRequest Unsuback Unsubscribe Will WillProperties
}
items! { troupemq_mqtt::property: UserProperties id }
items! {
    troupemq_mqtt::property::id: ASSIGNED_CLIENT_IDENTIFIER AUTHENTICATION_DATA AUTHENTICATION_METHOD CONTENT_TYPE
    CORRELATION_DATA MAXIMUM_PACKET_SIZE MAXIMUM_QOS MESSAGE_EXPIRY_INTERVAL PAYLOAD_FORMAT_INDICATOR REASON_STRING
    RECEIVE_MAXIMUM REQUEST_PROBLEM_INFORMATION REQUEST_RESPONSE_INFORMATION RESPONSE_INFORMATION RESPONSE_TOPIC
    RETAIN_AVAILABLE SERVER_KEEP_ALIVE SERVER_REFERENCE SESSION_EXPIRY_INTERVAL SHARED_SUBSCRIPTION_AVAILABLE
    SUBSCRIPTION_IDENTIFIER SUBSCRIPTION_IDENTIFIERS_AVAILABLE TOPIC_ALIAS TOPIC_ALIAS_MAXIMUM USER_PROPERTY
    WILDCARD_SUBSCRIPTION_AVAILABLE WILL_DELAY_INTERVAL
}
items! { troupemq_mqtt::reason_code: ReasonCode }
items! { troupemq_mqtt::refusal: PublishRefusal }
items! { troupemq_mqtt::topic_filter: FilterError ShareName SubscriptionFilter covers is_valid matches }
items! { troupemq_mqtt::topic_name: is_bridge_state is_reserved is_valid }

all_fields! { troupemq_mqtt::Delivery: message qos retain subscription_ids dup source }
all_fields! { troupemq_mqtt::GroupId: share filter }
associated! { troupemq_mqtt::GroupId: full }
all_fields! {
    troupemq_mqtt::Message: topic payload qos retain payload_format_indicator content_type response_topic correlation_data
    user_properties message_expiry_interval received_at_ms origin
}
associated! { troupemq_mqtt::Message: expires_at_ms is_expired remaining_expiry_s publisher size_bytes }
all_variants! { troupemq_mqtt::Origin: Client(_), Extension, Broker }
all_variants! {
    troupemq_mqtt::Packet: Connect(_), Connack(_), Publish(_), Puback(_), Pubrec(_), Pubrel(_), Pubcomp(_), Subscribe(_),
    Suback(_), Unsubscribe(_), Unsuback(_), Pingreq, Pingresp, Disconnect(_), Auth(_)
}
all_variants! { troupemq_mqtt::ProtocolVersion: V3_1, V3_1_1, V5 }
associated! { troupemq_mqtt::ProtocolVersion: is_v5 name }
open_variants! {
    troupemq_mqtt::PublishRefusal: NotAuthorized, RetainedLimit, QuotaExceeded, PayloadFormatInvalid, TopicInvalid,
    TopicReserved, TopicAliasInvalid, QosNotSupported, RetainNotSupported, ReceiveMaximumExceeded, PacketTooLarge, Malformed,
    IncompletePacketMemory, Prevented, NotStored
}
associated! { troupemq_mqtt::PublishRefusal: ALL of label }
all_variants! { troupemq_mqtt::QoS: AtMostOnce, AtLeastOnce, ExactlyOnce }
associated! { troupemq_mqtt::QoS: from_bits }
all_variants! {
    troupemq_mqtt::ReasonCode: Success, GrantedQoS1, GrantedQoS2, DisconnectWithWillMessage, NoMatchingSubscribers,
    NoSubscriptionExisted, ContinueAuthentication, ReAuthenticate, UnspecifiedError, MalformedPacket, ProtocolError,
    ImplementationSpecificError, UnsupportedProtocolVersion, ClientIdentifierNotValid, BadUserNameOrPassword, NotAuthorized,
    ServerUnavailable, ServerBusy, Banned, ServerShuttingDown, BadAuthenticationMethod, KeepAliveTimeout, SessionTakenOver,
    TopicFilterInvalid, TopicNameInvalid, PacketIdentifierInUse, PacketIdentifierNotFound, ReceiveMaximumExceeded,
    TopicAliasInvalid, PacketTooLarge, MessageRateTooHigh, QuotaExceeded, AdministrativeAction, PayloadFormatInvalid,
    RetainNotSupported, QoSNotSupported, UseAnotherServer, ServerMoved, SharedSubscriptionsNotSupported, ConnectionRateExceeded,
    MaximumConnectTime, SubscriptionIdentifiersNotSupported, WildcardSubscriptionsNotSupported
}
associated! { troupemq_mqtt::ReasonCode: from_byte name byte is_error }
all_variants! { troupemq_mqtt::Source: Local, Queue { seq: _ }, Share { group: _, seq: _ }, Member { group: _ } }
all_fields! { troupemq_mqtt::SubscriptionFilter: share filter }
associated! { troupemq_mqtt::SubscriptionFilter: parse has_wildcard full }
all_variants! {
    troupemq_mqtt::codec::DecodeError: Malformed(_), Protocol(_), PacketTooLarge { size: _, max: _ }, RemainingLength, Carrier,
    UnsupportedProtocolVersion { name: _, level: _ }, Code(_, _)
}
associated! { troupemq_mqtt::codec::DecodeError: reason_code }
all_fields! { troupemq_mqtt::codec::Frame: first_byte header_len remaining_len }
associated! { troupemq_mqtt::codec::Frame: total_len }
all_fields! { troupemq_mqtt::packet::Auth: reason_code properties }
all_fields! { troupemq_mqtt::packet::AuthProperties: authentication_method authentication_data reason_string user_properties }
all_fields! { troupemq_mqtt::packet::Connack: session_present reason_code properties }
all_fields! {
    troupemq_mqtt::packet::ConnackProperties: session_expiry_interval receive_maximum maximum_qos retain_available
    maximum_packet_size assigned_client_identifier topic_alias_maximum reason_string user_properties
    wildcard_subscription_available subscription_identifiers_available shared_subscription_available server_keep_alive
    response_information server_reference authentication_method authentication_data
}
all_fields! { troupemq_mqtt::packet::Connect: protocol clean_start keep_alive client_id will username password properties }
associated! { troupemq_mqtt::packet::Connect: is_bridge mark_as_bridge }
all_fields! {
    troupemq_mqtt::packet::ConnectProperties: session_expiry_interval receive_maximum maximum_packet_size topic_alias_maximum
    request_response_information request_problem_information user_properties authentication_method authentication_data
}
all_fields! { troupemq_mqtt::packet::Disconnect: reason_code properties }
all_fields! {
    troupemq_mqtt::packet::DisconnectProperties: session_expiry_interval reason_string user_properties server_reference
}
all_fields! { troupemq_mqtt::packet::Publish: dup qos retain topic packet_id properties payload }
all_fields! { troupemq_mqtt::packet::PublishAck: packet_id reason_code reason_string user_properties }
associated! { troupemq_mqtt::packet::PublishAck: new }
all_fields! {
    troupemq_mqtt::packet::PublishProperties: payload_format_indicator message_expiry_interval topic_alias response_topic
    correlation_data user_properties subscription_identifiers content_type
}
all_variants! { troupemq_mqtt::packet::RetainHandling: Send, SendIfNew, DoNotSend }
all_fields! { troupemq_mqtt::packet::Suback: packet_id reason_codes reason_string user_properties }
all_fields! { troupemq_mqtt::packet::Subscribe: packet_id subscription_identifier user_properties filters }
all_fields! { troupemq_mqtt::packet::SubscriptionOptions: qos no_local retain_as_published retain_handling }
all_fields! { troupemq_mqtt::packet::SubscriptionRequest: filter options }
all_fields! { troupemq_mqtt::packet::Unsuback: packet_id reason_codes reason_string user_properties }
all_fields! { troupemq_mqtt::packet::Unsubscribe: packet_id user_properties filters }
all_fields! { troupemq_mqtt::packet::Will: topic payload qos retain properties }
all_fields! {
    troupemq_mqtt::packet::WillProperties: will_delay_interval payload_format_indicator message_expiry_interval content_type
    response_topic correlation_data user_properties
}
all_variants! { troupemq_mqtt::topic_filter::FilterError: Invalid, InvalidShare }
