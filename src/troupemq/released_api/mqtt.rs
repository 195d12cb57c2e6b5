//! Public items of `troupemq::mqtt` at commit 5cd2421.

items! { troupemq: mqtt }
items! {
    troupemq::mqtt: Delivery GroupId Message Origin Packet ProtocolVersion QoS ReasonCode ShareName Source SubscriptionFilter
    SubscriptionIds UserProperties codec delivery message packet property reason_code topic_filter topic_name
}
items! {
    troupemq::mqtt::codec: DecodeError Frame MAX_PACKET_SIZE connect_version decode decode_bare_ack
    disconnect_code_from_client encode encode_publish_header encoded_len frame has_discouraged v3_return_code
}
items! { troupemq::mqtt::delivery: Delivery GroupId Source SubscriptionIds }
items! { troupemq::mqtt::message: Message Origin }
items! {
    troupemq::mqtt::packet: Auth AuthProperties Connack ConnackProperties Connect ConnectProperties Disconnect
    DisconnectProperties Packet PacketId ProtocolVersion Publish PublishAck PublishProperties QoS RetainHandling Suback
    Subscribe SubscriptionOptions SubscriptionRequest Unsuback Unsubscribe Will WillProperties
}
items! { troupemq::mqtt::property: UserProperties id }
items! {
    troupemq::mqtt::property::id: ASSIGNED_CLIENT_IDENTIFIER AUTHENTICATION_DATA AUTHENTICATION_METHOD CONTENT_TYPE
    CORRELATION_DATA MAXIMUM_PACKET_SIZE MAXIMUM_QOS MESSAGE_EXPIRY_INTERVAL PAYLOAD_FORMAT_INDICATOR REASON_STRING
    RECEIVE_MAXIMUM REQUEST_PROBLEM_INFORMATION REQUEST_RESPONSE_INFORMATION RESPONSE_INFORMATION RESPONSE_TOPIC
    RETAIN_AVAILABLE SERVER_KEEP_ALIVE SERVER_REFERENCE SESSION_EXPIRY_INTERVAL SHARED_SUBSCRIPTION_AVAILABLE
    SUBSCRIPTION_IDENTIFIER SUBSCRIPTION_IDENTIFIERS_AVAILABLE TOPIC_ALIAS TOPIC_ALIAS_MAXIMUM USER_PROPERTY
    WILDCARD_SUBSCRIPTION_AVAILABLE WILL_DELAY_INTERVAL
}
items! { troupemq::mqtt::reason_code: ReasonCode }
items! { troupemq::mqtt::topic_filter: FilterError ShareName SubscriptionFilter covers is_valid matches }
items! { troupemq::mqtt::topic_name: is_reserved is_valid }

fields! { troupemq::mqtt::Delivery: message qos retain subscription_ids dup source }
fields! { troupemq::mqtt::GroupId: share filter }
associated! { troupemq::mqtt::GroupId: full }
fields! {
    troupemq::mqtt::Message: topic payload qos retain payload_format_indicator content_type response_topic correlation_data
    user_properties message_expiry_interval received_at_ms origin
}
associated! { troupemq::mqtt::Message: expires_at_ms is_expired remaining_expiry_s publisher size_bytes }
variants! { troupemq::mqtt::Origin: Client(_), Extension, Broker }
variants! {
    troupemq::mqtt::Packet: Connect(_), Connack(_), Publish(_), Puback(_), Pubrec(_), Pubrel(_), Pubcomp(_), Subscribe(_),
    Suback(_), Unsubscribe(_), Unsuback(_), Pingreq, Pingresp, Disconnect(_), Auth(_)
}
variants! { troupemq::mqtt::ProtocolVersion: V3_1, V3_1_1, V5 }
associated! { troupemq::mqtt::ProtocolVersion: is_v5 name }
variants! { troupemq::mqtt::QoS: AtMostOnce, AtLeastOnce, ExactlyOnce }
associated! { troupemq::mqtt::QoS: from_bits }
variants! {
    troupemq::mqtt::ReasonCode: Success, GrantedQoS1, GrantedQoS2, DisconnectWithWillMessage, NoMatchingSubscribers,
    NoSubscriptionExisted, ContinueAuthentication, ReAuthenticate, UnspecifiedError, MalformedPacket, ProtocolError,
    ImplementationSpecificError, UnsupportedProtocolVersion, ClientIdentifierNotValid, BadUserNameOrPassword, NotAuthorized,
    ServerUnavailable, ServerBusy, Banned, ServerShuttingDown, BadAuthenticationMethod, KeepAliveTimeout, SessionTakenOver,
    TopicFilterInvalid, TopicNameInvalid, PacketIdentifierInUse, PacketIdentifierNotFound, ReceiveMaximumExceeded,
    TopicAliasInvalid, PacketTooLarge, MessageRateTooHigh, QuotaExceeded, AdministrativeAction, PayloadFormatInvalid,
    RetainNotSupported, QoSNotSupported, UseAnotherServer, ServerMoved, SharedSubscriptionsNotSupported,
    ConnectionRateExceeded, MaximumConnectTime, SubscriptionIdentifiersNotSupported, WildcardSubscriptionsNotSupported
}
associated! { troupemq::mqtt::ReasonCode: from_byte name byte is_error }
variants! { troupemq::mqtt::Source: Local, Queue { seq: _ }, Share { group: _, seq: _ }, Member { group: _ } }
fields! { troupemq::mqtt::SubscriptionFilter: share filter }
associated! { troupemq::mqtt::SubscriptionFilter: parse has_wildcard full }
variants! {
    troupemq::mqtt::codec::DecodeError: Malformed(_), Protocol(_), PacketTooLarge { size: _, max: _ }, RemainingLength,
    Carrier, UnsupportedProtocolVersion { name: _, level: _ }, Code(_, _)
}
associated! { troupemq::mqtt::codec::DecodeError: reason_code }
fields! { troupemq::mqtt::codec::Frame: first_byte header_len remaining_len }
associated! { troupemq::mqtt::codec::Frame: total_len }
fields! { troupemq::mqtt::packet::Auth: reason_code properties }
fields! { troupemq::mqtt::packet::AuthProperties: authentication_method authentication_data reason_string user_properties }
fields! { troupemq::mqtt::packet::Connack: session_present reason_code properties }
fields! {
    troupemq::mqtt::packet::ConnackProperties: session_expiry_interval receive_maximum maximum_qos retain_available
    maximum_packet_size assigned_client_identifier topic_alias_maximum reason_string user_properties
    wildcard_subscription_available subscription_identifiers_available shared_subscription_available server_keep_alive
    response_information server_reference authentication_method authentication_data
}
fields! { troupemq::mqtt::packet::Connect: protocol clean_start keep_alive client_id will username password properties }
fields! {
    troupemq::mqtt::packet::ConnectProperties: session_expiry_interval receive_maximum maximum_packet_size topic_alias_maximum
    request_response_information request_problem_information user_properties authentication_method authentication_data
}
fields! { troupemq::mqtt::packet::Disconnect: reason_code properties }
fields! { troupemq::mqtt::packet::DisconnectProperties: session_expiry_interval reason_string user_properties server_reference }
fields! { troupemq::mqtt::packet::Publish: dup qos retain topic packet_id properties payload }
fields! { troupemq::mqtt::packet::PublishAck: packet_id reason_code reason_string user_properties }
associated! { troupemq::mqtt::packet::PublishAck: new }
fields! {
    troupemq::mqtt::packet::PublishProperties: payload_format_indicator message_expiry_interval topic_alias response_topic
    correlation_data user_properties subscription_identifiers content_type
}
variants! { troupemq::mqtt::packet::RetainHandling: Send, SendIfNew, DoNotSend }
fields! { troupemq::mqtt::packet::Suback: packet_id reason_codes reason_string user_properties }
fields! { troupemq::mqtt::packet::Subscribe: packet_id subscription_identifier user_properties filters }
fields! { troupemq::mqtt::packet::SubscriptionOptions: qos no_local retain_as_published retain_handling }
fields! { troupemq::mqtt::packet::SubscriptionRequest: filter options }
fields! { troupemq::mqtt::packet::Unsuback: packet_id reason_codes reason_string user_properties }
fields! { troupemq::mqtt::packet::Unsubscribe: packet_id user_properties filters }
fields! { troupemq::mqtt::packet::Will: topic payload qos retain properties }
fields! {
    troupemq::mqtt::packet::WillProperties: will_delay_interval payload_format_indicator message_expiry_interval content_type
    response_topic correlation_data user_properties
}
variants! { troupemq::mqtt::topic_filter::FilterError: Invalid, InvalidShare }
