//! An authorization service that allows everything, and counts the requests.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

pub(crate) struct AllowAll {
    pub url: String,
    requests: Arc<AtomicUsize>,
}

impl AllowAll {
    /// The service runs on the current runtime, and ends with it.
    pub(crate) async fn start() -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let service = Self {
            url: format!("http://{}/", listener.local_addr()?),
            requests: Arc::default(),
        };
        let requests = Arc::clone(&service.requests);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(BufReader::new(stream), Arc::clone(&requests)));
            }
        });
        Ok(service)
    }

    pub(crate) fn requests(&self) -> usize {
        self.requests.load(Ordering::Relaxed)
    }
}

async fn serve(mut stream: BufReader<TcpStream>, requests: Arc<AtomicUsize>) -> io::Result<()> {
    let mut line = String::new();
    let mut body_bytes = 0;
    while stream.read_line(&mut line).await? > 0 {
        if let Some(length) = line.to_ascii_lowercase().strip_prefix("content-length:") {
            body_bytes = length.trim().parse::<usize>().map_err(io::Error::other)?;
        } else if line == "\r\n" {
            stream
                .read_exact(&mut vec![0; std::mem::take(&mut body_bytes)])
                .await?;
            requests.fetch_add(1, Ordering::Relaxed);
            stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await?;
        }
        line.clear();
    }
    Ok(())
}
