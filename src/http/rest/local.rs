//! The REST API on the admin socket, which lets commands reach a node that has no listener.

use std::sync::Arc;
use std::{io, thread};

use actix_http::HttpService;
use actix_service::{Service, ServiceFactory, map_config};
use actix_web::dev::AppConfig;
use actix_web::rt::{self, Runtime};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

use super::{AdminSocket, Api};

/// As many further connections may wait.
const CONNECTIONS_MAX: usize = 16;

trait Connection: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Connection for T {}

/// Serves connections whose callers are operators without a login.
#[derive(Clone)]
pub struct LocalApi(mpsc::Sender<Box<dyn Connection>>);

impl LocalApi {
    /// Must be called inside a runtime. Most nodes never get a connection, so only the first one
    /// starts the thread and calls `api`.
    pub fn start(api: impl FnOnce() -> Api + Send + 'static, stopping: CancellationToken) -> Self {
        let (sender, mut connections) = mpsc::channel(CONNECTIONS_MAX);
        let failed = |error: io::Error| {
            tracing::error!(%error, "cannot serve the REST API on the admin socket");
        };
        tokio::spawn(async move {
            let Some(Some(first)) = stopping.run_until_cancelled(connections.recv()).await else {
                return;
            };
            let run = move || match Runtime::new() {
                Ok(runtime) => {
                    runtime.block_on(stopping.run_until_cancelled(accept(
                        api(),
                        first,
                        connections,
                    )));
                }
                Err(error) => failed(error),
            };
            if let Err(error) = thread::Builder::new()
                .name("admin-api".to_owned())
                .spawn(run)
            {
                failed(error);
            }
        });
        Self(sender)
    }

    /// Closes the connection if too many are open, or if the node is stopping.
    pub fn serve(&self, connection: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) {
        let _ = self.0.try_send(Box::new(connection));
    }
}

async fn accept(
    api: Api,
    first: Box<dyn Connection>,
    mut later: mpsc::Receiver<Box<dyn Connection>>,
) {
    let app = api.app(|_| {}).app_data(AdminSocket);
    let factory = HttpService::build().h1(map_config(app, |()| AppConfig::default()));
    // actix logs the cause of a failure.
    let Ok(service) = factory.new_service(()).await else {
        return;
    };
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let mut next = Some(first);
    while let Some(connection) = next {
        let permit = Arc::clone(&permits).acquire_owned().await;
        let answering = service.call((connection, None));
        rt::spawn(async move {
            if let Err(error) = answering.await {
                tracing::debug!(%error, "admin client disconnected");
            }
            drop(permit);
        });
        next = later.recv().await;
    }
}
