//! The requests that `<http>` describes.

use serde_json::{Value, json};
use troupemq_config::{Config, Schema};
use troupemq_mqtt::QoS;
use troupemq_server::actor::auth::authorizer::Subject;
use troupemq_session::auth::Request;
use troupemq_session::authorization::Question;

use super::{HttpAuthSettings, authorizer, decision};

const URL: &str = "<url>http://127.0.0.1/</url>";

fn parse(http: &str) -> Result<Config, String> {
    let xml = format!(
        "<hivemq><listeners><tcp-listener><port>1883</port><bind-address>127.0.0.1</bind-address></tcp-listener></listeners>\
         <security><authentication><http>{http}</http></authentication></security></hivemq>"
    );
    Schema::new()
        .with::<HttpAuthSettings>()
        .parse(xml.as_bytes(), "c.xml", &|_| None)
        .map_err(|errors| errors.to_string())
}

fn settings(http: &str) -> HttpAuthSettings {
    parse(http)
        .unwrap()
        .section::<HttpAuthSettings>()
        .unwrap()
        .clone()
}

fn pair(element: &str, name: &str, value: &str) -> String {
    format!("<{element}><name>{name}</name><value>{value}</value></{element}>")
}

fn authorize(inside: &str) -> String {
    format!("<authorize>{URL}{inside}</authorize>")
}

#[test]
fn a_field_adds_or_replaces_a_member_of_the_login() {
    let fields = pair("field", "clientId", "${{clientid}}")
        + &pair("field", "listener", "mqtt${{username}}");
    let request = Request {
        client_id: "a\"&b".into(),
        ..Request::default()
    };
    let body = |more: &str| {
        String::from_utf8(decision::request_body(
            &settings(&format!("{URL}{fields}{more}")),
            &request,
            None,
        ))
    };
    assert_eq!(
        body("").unwrap(),
        r#"{"clientid":"a\"&b","username":"","password":"","clientId":"a\"&b","listener":"mqtt"}"#
    );
    let form = pair(
        "header",
        "Content-Type",
        "application/x-www-form-urlencoded",
    ) + "<send-client-id>false</send-client-id>";
    assert_eq!(
        body(&form).unwrap(),
        "username=&password=&clientId=a%22%26b&listener=mqtt"
    );
}

#[test]
fn a_topic_arrives_in_the_body_unchanged() {
    let http = authorize(&pair("field", "path", "${{attr.team}}:${{topic}}"));
    assert_eq!(parse(&http).unwrap().attribute_names(), ["team"]);
    let attributes = [("team".to_owned(), "red".to_owned())]
        .into_iter()
        .collect();
    let subject = Subject {
        client_id: "c".into(),
        listener: "l".into(),
        attributes,
        ..Subject::default()
    };
    let topic = "a\",\"action\":\"${{clientid}}\n\\";
    let format = settings(&http).authorize.unwrap().format;
    let body = authorizer::request_body(
        &format,
        &subject,
        &Question::publish(topic, QoS::AtLeastOnce, true),
    );
    let expected = json!({
        "clientid": "c", "username": "", "peerhost": "", "listener": "l",
        "topic": topic, "action": "publish", "qos": "1", "retain": "true", "path": format!("red:{topic}"),
    });
    assert_eq!(serde_json::from_slice::<Value>(&body).unwrap(), expected);
}

#[test]
fn requests_about_topics_inherit_the_headers_and_the_timeout() {
    let headers = pair("header", "a", "hunter2")
        + &pair("header", "b", "login")
        + "<authorization>Bearer t</authorization>";
    let http = format!(
        "{URL}{headers}<timeout-ms>7</timeout-ms>{}",
        authorize(&pair("header", "b", "topic"))
    );
    let own = settings(&http).authorize.unwrap();
    let values = ["a", "b", "authorization"]
        .into_iter()
        .flat_map(|name| own.format.headers.get_all(name));
    assert_eq!(
        values
            .map(|value| value.to_str().unwrap())
            .collect::<Vec<_>>(),
        ["hunter2", "topic", "Bearer t"]
    );
    assert_eq!(own.target.timeout.as_millis(), 7);
    assert!(!parse(&http).unwrap().render().contains("hunter2"));
}

#[test]
fn a_service_that_only_authorizes_is_no_authenticator() {
    assert!(!parse(&authorize("")).unwrap().has_authenticator());
    assert!(parse(&(authorize("") + URL)).unwrap().has_authenticator());
}

#[test]
fn mistakes_are_errors_that_repeat_no_value() {
    for (inside, expected) in [
        ("<authorize/>".to_owned(), "<url> is missing"),
        (
            authorize("").replace("authorize", "authorization"),
            "rename it to <authorize>",
        ),
        (authorize("<cache_ttl>0</cache_ttl>"), "unknown element"),
        (
            authorize("").replace("authorize", "authorise"),
            "authorise>: unknown element",
        ),
        (
            authorize("").replace(".1/", ".1/${{topic}}"),
            "cannot have a placeholder",
        ),
        (
            authorize(&pair("field", "p", "hunter2${{password}}")),
            "unknown placeholder",
        ),
        (pair("field", "t", "${{topic}}"), "unknown placeholder"),
        (
            pair("field", "t", "hunter2").repeat(2),
            "another <field> has this name",
        ),
        (
            pair("header", "t", "hunter2${{username}}"),
            "cannot have a placeholder",
        ),
        (
            pair("header", "Content-Length", "1"),
            "a header name other than",
        ),
    ] {
        let errors = parse(&format!("{URL}{inside}")).unwrap_err();
        assert!(
            errors.contains(expected) && !errors.contains("hunter2"),
            "{errors}"
        );
    }
}
