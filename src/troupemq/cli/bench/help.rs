//! Examples and notes for the `--help` of each scenario.

pub(crate) const BENCH: &str = "\
Examples:
  troupemq bench connect --clients 10000 --source 127.0.0.1..127.0.0.4
  troupemq bench pubsub broker.example:1883 --pairs 100 --qos 1 --duration 30
  troupemq bench pubsub --rate 5000 --json result.json --html result.html
  troupemq bench report before.json after.json

Works with any MQTT server; queue, store, replay and rpc need KubeMQ's patterns.
Latency counts from a message's scheduled send time, so it includes server stalls. Measurement starts after a
warm-up. Ctrl-C ends a scenario and prints the results so far. `troupemq bench SCENARIO --help` lists a scenario's options.

Exit status: 0 success, 1 messages were lost, duplicated (QoS 0 and 2) or out of order, or the scenario failed, 2 usage error.";

pub(crate) const CONNECT: &str = "\
Examples:
  troupemq bench connect --clients 19000 --source 127.0.0.1..127.0.0.8
      Connect as fast as possible, with 96 concurrent handshakes
  troupemq bench connect --clients 5000 --rate 1000 --session-expiry 3600 --hold 1m
      Connect 1,000 clients per second with one-hour sessions, then check that all stay connected for a minute
  troupemq bench connect --clients 2000 --burst --tls --insecure
  troupemq bench connect --clients 15000 --rate 10000 --retry 500ms --source 127.0.0.1..127.0.0.8
      Simulate a fleet of clients that retry until the server accepts them
  troupemq bench connect --clients 5000 --burst --session-expiry 3600 --resume --subscribe --html storm.html
      Measure clients that return to their sessions and subscribe again, and write a page with charts
  troupemq bench connect --clients 5000 --interval 50 --json storm.json
      Record the rate and p99 for every 50 ms

Units: connects per second; milliseconds from the first SYN (with --rate: from the scheduled time) to CONNACK, and to SUBACK.
Exit status: 0 success, 1 a client could not connect, subscribe or resume its session, or lost its connection and did not return, 2 usage error.";

pub(crate) const PUBSUB: &str = "\
Examples:
  troupemq bench pubsub --pairs 500 --qos 1 --in-flight 16 --duration 30
      Closed loop: publish as fast as the server acknowledges; add --until-received to wait for subscribers, so that no queue overflows
  troupemq bench pubsub --pairs 500 --qos 1 --rate 5000
      Open loop: measure the latency at 5,000 messages per second
  troupemq bench pubsub broker.example --mqtt 3.1.1 --tls --ca-file ca.pem --user ann --password secret
  troupemq bench pubsub broker.example:8000 --ws /mqtt --qos 0

Units: messages per second; milliseconds from a message's scheduled send time to its receipt, and to its acknowledgement.
Exit status: 0 success, 1 messages were lost, duplicated (QoS 0 and 2) or out of order, or the scenario failed, 2 usage error.";

pub(crate) const FANOUT: &str = "\
Examples:
  troupemq bench fanout --subscribers 1000 --qos 0
  troupemq bench fanout --subscribers 1000 --qos 1 --rate 50

Units: messages received per second by all subscribers together (--rate is the publish rate); milliseconds.
Exit status: 0 success, 1 messages were lost, duplicated (QoS 0 and 2) or out of order, or the scenario failed, 2 usage error.";

pub(crate) const FANIN: &str = "\
Examples:
  troupemq bench fanin --publishers 1000 --qos 1 --rate 10000
      Use a fixed rate, because a closed loop can overflow the subscriber's queue in the server
  troupemq bench fanin --publishers 1000 --in-flight 1 --until-received
      Use a closed loop that waits for the subscriber, so that its queue cannot overflow

Units: messages per second; milliseconds.
Exit status: 0 success, 1 messages were lost, duplicated (QoS 0 and 2) or out of order, or the scenario failed, 2 usage error.";

pub(crate) const SHARED: &str = "\
Examples:
  troupemq bench shared --publishers 100 --members 10 --qos 1
  troupemq bench shared --members 10 --qos 2 --rate 5000

Each message must reach a member: at least once with QoS 1, exactly once with QoS 2. Order is not checked.
Units: messages per second; milliseconds.
Exit status: 0 success, 1 messages were lost or duplicated (QoS 0 and 2), or the scenario failed, 2 usage error.";

pub(crate) const RETAINED: &str = "\
Examples:
  troupemq bench retained --messages 100000 --qos 1
  troupemq bench retained --messages 10000 --subscribers 10 --filter '#'
  troupemq bench retained --messages 1000 --topic house --keep
      Leave house/0000000 to house/0000999 on the server; without --keep they are removed

Units: messages per second, from the SUBSCRIBE to the last message of all subscribers.
Exit status: 0 success, 1 messages were lost or duplicated (QoS 0 and 2), or the scenario failed, 2 usage error.";

pub(crate) const OFFLINE: &str = "\
Examples:
  troupemq bench offline --sessions 100 --messages 1000
  troupemq bench offline --sessions 1000 --messages 100 --qos 2 --in-flight 100

The server's queue limit per session must be at least --messages. Otherwise it drops acknowledged messages, and the exit status is 1.
Units: messages per second, acknowledged while the sessions are offline, and received after the first reconnect.
Exit status: 0 success, 1 messages were lost, duplicated (QoS 2) or out of order, or the scenario failed, 2 usage error.";

pub(crate) const FAILOVER: &str = "\
Examples:
  troupemq bench failover 10.0.0.1,10.0.0.2,10.0.0.3 --pairs 100 --rate 1000 --duration 60 --html failover.html
      Stop a server during the run; its clients reconnect to the others, and the charts show the longest gap
  troupemq bench failover 10.0.0.1,10.0.0.2 --qos 2 --keep-alive 4
      Clients abandon a silent server after the Keep Alive

Units: milliseconds; a gap is the longest time a client went without an acknowledgement or a message. With --rate, only gaps longer than the
interval between a client's messages are meaningful.
Exit status: 0 success, 1 persistent sessions were lost, messages were lost, duplicated (QoS 0 and 2) or out of order, or the scenario failed, 2 usage error.";

pub(crate) const FLEET: &str = "\
Examples:
  troupemq bench fleet 10.0.0.1,10.0.0.2,10.0.0.3 --devices 9000 --rate 2000 --html fleet.html
      Kill, freeze or restart a server during the run; the first server has the first backend
  troupemq bench fleet 10.0.0.1,10.0.0.2,10.0.0.3 --backends 3 --shared
  troupemq bench fleet broker.example --tls --logins devices.csv --user backend --password secret

Each device has a persistent session, a retained Will and birth message, and a subscription for commands. Backends read the readings
and send the commands. Dashboards subscribe to the states. A watcher reads $client-events, if the server has that topic.
Units: milliseconds from a message's scheduled send time; seconds until all clients were back.
Exit status: 0 success, 1 a reading, command, event, session or client is missing, a state is wrong, or the scenario failed, 2 usage error.";

pub(crate) const QUEUE: &str = "\
Examples:
  troupemq bench queue 127.0.0.1:1884 --publishers 100 --members 10 --until-received
  troupemq bench queue 127.0.0.1:1884 --queues 3 --rate 5000

Needs a listener with KubeMQ's topic grammar. Each message must reach a consumer at least once. Order is not checked.
Units: messages per second; milliseconds.
Exit status: 0 success, 1 messages were lost, or the scenario failed, 2 usage error.";

pub(crate) const STORE: &str = "\
Examples:
  troupemq bench store 127.0.0.1:1884 --pairs 100
  troupemq bench store 127.0.0.1:1884 --pairs 10 --rate 5000

Needs a listener with KubeMQ's topic grammar. The events stay on the server until its retention removes them.
Units: events per second; milliseconds.
Exit status: 0 success, 1 events were lost or out of order, or the scenario failed, 2 usage error.";

pub(crate) const REPLAY: &str = "\
Examples:
  troupemq bench replay 127.0.0.1:1884 --grpc 127.0.0.1:50000 --events 1000000

Stores the events over a listener with KubeMQ's topic grammar, then reads them from the first over gRPC. They stay on the server until its
retention removes them.
Units: events per second.
Exit status: 0 success, 1 the replay had gaps or repeats, or the scenario failed, 2 usage error.";

pub(crate) const RPC: &str = "\
Examples:
  troupemq bench rpc 127.0.0.1:1884 --grpc 127.0.0.1:50000 --clients 32 --in-flight 16
  troupemq bench rpc 127.0.0.1:1884 --clients 1 --in-flight 1
      Measure the round trip of a single query

Needs a listener with KubeMQ's topic grammar. The responders echo each query. The server refuses queries beyond its rpc-max-pending.
Units: responses per second; milliseconds from a query's scheduled send time to its response.
Exit status: 0 success, 1 accepted queries got no response, or the scenario failed, 2 usage error.";

pub(crate) const REPORT: &str = "\
Examples:
  troupemq bench report before.json after.json
  troupemq bench report a.json b.json --label 'one node' --label 'three nodes' --html comparison.html

The charts have the resolution of each run's --interval.
Exit status: 0 success, even if a run had failed, 1 writing the page failed, 2 usage error or not a result file.";
