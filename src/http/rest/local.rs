//! The REST API on the admin socket, which lets commands reach a node that has no listener.

use std::os::unix::net;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use actix_http::{HttpService, KeepAlive};
use actix_service::{Service, ServiceFactory, map_config};
use actix_web::dev::AppConfig;
use actix_web::rt::{self, Runtime};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Semaphore;
use tokio_util::sync::{CancellationToken, DropGuard};
use troupemq_admin::rest::{AdminSocket, Api};

/// Further connections wait.
const CONNECTIONS_MAX: u32 = 16;
/// The pause after a failure, which is usually a lack of file descriptors.
const RETRY: Duration = Duration::from_millis(100);

/// The API for callers that are operators without a login, before it is served.
pub struct LocalApi(Box<dyn FnOnce() -> Api + Send>);

/// Dropping it closes the socket and its connections. Cluster commands continue.
pub struct LocalServer {
    connections: Arc<Semaphore>,
    _stop: DropGuard,
}

impl LocalApi {
    /// Many nodes never get a connection, so only the first one calls `api` and starts a thread.
    pub fn new(api: impl FnOnce() -> Api + Send + 'static) -> Self {
        Self(Box::new(api))
    }

    /// Must be called inside a runtime.
    pub fn serve(self, listener: net::UnixListener) -> io::Result<LocalServer> {
        listener.set_nonblocking(true)?;
        let listener = UnixListener::from_std(listener)?;
        let stopped = CancellationToken::new();
        let connections = Arc::new(Semaphore::new(CONNECTIONS_MAX as usize));
        let server = LocalServer {
            connections: Arc::clone(&connections),
            _stop: stopped.clone().drop_guard(),
        };
        let waiting = stopped.clone().run_until_cancelled_owned(async move {
            let start = async move {
                let first = next_connection(&listener).await.into_std()?;
                let listener = listener.into_std()?;
                thread::Builder::new()
                    .name("admin-api".to_owned())
                    .spawn(move || self.run(first, listener, connections, &stopped))
            };
            if let Err(error) = start.await {
                report_failure(&error);
            }
        });
        tokio::spawn(waiting);
        Ok(server)
    }

    fn run(
        self,
        first: net::UnixStream,
        listener: net::UnixListener,
        connections: Arc<Semaphore>,
        stopped: &CancellationToken,
    ) {
        let runtime = loop {
            match Runtime::new() {
                Ok(runtime) => break runtime,
                Err(_) if stopped.is_cancelled() => return,
                Err(error) => report_failure(&error),
            }
            #[expect(clippy::disallowed_methods, reason = "there is no runtime yet")]
            thread::sleep(RETRY);
        };
        let accepting = accept(self.0(), first, listener, connections);
        if let Some(Err(error)) = runtime.block_on(stopped.run_until_cancelled(accepting)) {
            report_failure(&error);
        }
    }
}

impl LocalServer {
    /// Waits until the requests that have begun are answered, such as that of `cluster leave`.
    pub async fn finish(&self) {
        let _ = self.connections.acquire_many(CONNECTIONS_MAX).await;
    }
}

fn report_failure(error: &io::Error) {
    tracing::warn!(%error, "cannot accept a connection on the admin socket");
}

async fn next_connection(listener: &UnixListener) -> UnixStream {
    loop {
        match listener.accept().await {
            Ok((connection, _)) => return connection,
            Err(error) => report_failure(&error),
        }
        tokio::time::sleep(RETRY).await;
    }
}

async fn accept(
    api: Api,
    first: net::UnixStream,
    listener: net::UnixListener,
    connections: Arc<Semaphore>,
) -> io::Result<()> {
    let listener = UnixListener::from_std(listener)?;
    let app = api.app(|_| {}).app_data(AdminSocket);
    // An idle connection would hold its permit.
    let factory = HttpService::build()
        .keep_alive(KeepAlive::Disabled)
        .h1(map_config(app, |()| AppConfig::default()));
    let service = factory
        .new_service(())
        .await
        .map_err(|()| io::Error::other("the routes cannot be set up"))?;
    let mut connection = UnixStream::from_std(first)?;
    loop {
        let permit = Arc::clone(&connections).acquire_owned().await;
        let answering = service.call((connection, None));
        rt::spawn(async move {
            if let Err(error) = answering.await {
                tracing::debug!(%error, "admin client disconnected");
            }
            drop(permit);
        });
        connection = next_connection(&listener).await;
    }
}
