//! `troupemq console`.

use clap::Args;
use reqwest::Method;
use reqwest::blocking::Response;
use serde_json::{Value, json};
use troupemq_admin::rest::TOKEN_REQUIRED;

use super::api::{Api, CommonArgs};
use super::{Error, output};

#[derive(Debug, Args)]
pub struct ConsoleArgs {
    #[command(flatten)]
    common: CommonArgs,
}

pub(super) fn run(arguments: &ConsoleArgs) -> Result<(), Error> {
    let (api, json) = arguments.common.connect()?;
    let link = link(&api)?;
    output::print(json, &json!({ "url": link }), || Ok(output::visible(&link)))
}

fn link(api: &Api) -> Result<String, Error> {
    if api.uses_socket() {
        return api.local_node()?.console_link.ok_or_else(|| {
            Error::Failed("the node has no console; enable <rest-api> in its config.xml".to_owned())
        });
    }
    match api.get("auth/session") {
        Ok(_) => {}
        // The console asks for the login of a configured user.
        Err(Error::Refused { status: 401, .. }) if !needs_node_token(api) => {}
        Err(error) => return Err(error),
    }
    Ok(format!("{}/console/", api.base()))
}

fn needs_node_token(api: &Api) -> bool {
    let response = api.request(Method::GET, "auth/session").send();
    response
        .and_then(Response::json::<Value>)
        .is_ok_and(|body| body["errors"][0]["title"] == TOKEN_REQUIRED)
}
