//! Public items of `troupemq::listener` at commit 5cd2421.

items! { troupemq: listener }
items! { troupemq::listener: Bound ListenerError connection open_files proxy socket start stream tls websocket }
items! { troupemq::listener::connection: Endpoint HandshakeFailed Opened }
items! { troupemq::listener::open_files: Shares TooFewFiles make_room }
items! { troupemq::listener::proxy: Beginning Header ProxyTls read }
items! { troupemq::listener::socket: accept_loop bind_shared }
items! { troupemq::listener::stream: Replay Socket StreamTransport }
items! { troupemq::listener::tls: Current reload }
items! { troupemq::listener::tls::reload: PERIOD Reloader watch }
items! { troupemq::listener::websocket: Endpoint transport upgrade }

fields! { troupemq::listener::Bound: name kind address }
associated! { troupemq::listener::Bound: stop is_running }
variants! { troupemq::listener::ListenerError: Bind { name: _, address: _, source: _ }, Tls { name: _, source: _ } }
fields! { troupemq::listener::connection::Endpoint: listener proxy_protocol tls web_socket address idle_timeout }
associated! { troupemq::listener::connection::Endpoint: is_plain open_plain open }
fields! { troupemq::listener::connection::HandshakeFailed: peer }
fields! { troupemq::listener::connection::Opened: transport accepted }
fields! { troupemq::listener::open_files::Shares: http_connections_max }
associated! { troupemq::listener::open_files::Shares: of_this_process }
variants! { troupemq::listener::proxy::Beginning: Header(_), Absent(_) }
fields! { troupemq::listener::proxy::Header: local source destination tls }
fields! { troupemq::listener::proxy::ProxyTls: common_name }
associated! { troupemq::listener::stream::Replay: new readable }
variants! { troupemq::listener::stream::Socket: Plain(_), Tls(_) }
associated! { troupemq::listener::stream::StreamTransport: new }
associated! { troupemq::listener::tls::Current: new accept }
associated! { troupemq::listener::tls::reload::Reloader: start check }
fields! { troupemq::listener::websocket::Endpoint: path subprotocols }
