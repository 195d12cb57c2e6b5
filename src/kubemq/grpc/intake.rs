//! Limits on what callers make the node hold before it has a whole request: open calls, and partly
//! received messages. They apply before authentication.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use futures_util::future::MapOk;
use futures_util::{StreamExt, TryFutureExt};
use tonic::body::Body;
use tonic::codegen::http::{HeaderValue, Request, Response};
use tonic::codegen::{Service, StdError};
use tonic::server::NamedService;
use tonic::service::AxumBody;
use tonic::{Code, Status};
use troupemq_server::actor::memory::buffers::scale::BufferScale;

/// The most calls of a node whose client has not finished sending.
const CALLS_MAX: usize = 65_536;
/// A partial message up to this size is accepted even if the budget is used up.
const SMALL_BYTES: usize = 16 * 1024;
/// A compression flag and a length.
const HEADER_BYTES: usize = 5;

#[derive(Debug)]
struct Budget {
    calls: AtomicUsize,
    bytes: AtomicUsize,
    bytes_max: usize,
    room: Arc<BufferScale>,
}

/// Follows the messages in the body of one call.
#[derive(Debug)]
struct Meter {
    budget: Arc<Budget>,
    is_admitted: bool,
    /// The bytes of the current message that have arrived, including its header.
    received: usize,
    /// The current message's length, as far as its header has arrived.
    length: u32,
}

impl Meter {
    fn new(budget: Arc<Budget>) -> Self {
        let is_admitted = budget.calls.fetch_add(1, Ordering::Relaxed) < CALLS_MAX;
        Self {
            budget,
            is_admitted,
            received: 0,
            length: 0,
        }
    }

    fn take(&mut self, mut chunk: &[u8]) -> Result<(), Status> {
        if !self.is_admitted {
            return Err(Status::resource_exhausted(format!(
                "the node has {CALLS_MAX} open calls; try again"
            )));
        }
        let before = self.received;
        while let Some((byte, rest)) = chunk.split_first() {
            if self.received < HEADER_BYTES {
                // The flag is shifted out by the four bytes of the length.
                self.length = self.length << 8 | u32::from(*byte);
                self.received += 1;
                chunk = rest;
            } else {
                let missing = self.length as usize + HEADER_BYTES - self.received;
                let (part, rest) = chunk.split_at(missing.min(chunk.len()));
                self.received += part.len();
                chunk = rest;
            }
            if self.received == self.length as usize + HEADER_BYTES {
                self.received = 0;
                self.length = 0;
            }
        }
        if self.received == before {
            return Ok(());
        }
        self.budget.bytes.fetch_sub(before, Ordering::Relaxed);
        let total = self
            .budget
            .bytes
            .fetch_add(self.received, Ordering::Relaxed)
            + self.received;
        if self.received > SMALL_BYTES && total > self.budget.room.fit(self.budget.bytes_max) {
            return Err(Status::resource_exhausted(
                "the node has no memory left for partly received messages; try again",
            ));
        }
        Ok(())
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        self.budget.calls.fetch_sub(1, Ordering::Relaxed);
        self.budget
            .bytes
            .fetch_sub(self.received, Ordering::Relaxed);
    }
}

/// Applies the limits to a service.
#[derive(Clone)]
pub(super) struct Intake<S> {
    service: S,
    budget: Arc<Budget>,
}

impl<S> Intake<S> {
    pub(super) fn new(service: S, bytes_max: usize, room: Arc<BufferScale>) -> Self {
        Self {
            service,
            budget: Arc::new(Budget {
                calls: AtomicUsize::new(0),
                bytes: AtomicUsize::new(0),
                bytes_max,
                room,
            }),
        }
    }

    /// Another service within the same limits.
    pub(super) fn with<T>(&self, service: T) -> Intake<T> {
        Intake {
            service,
            budget: Arc::clone(&self.budget),
        }
    }
}

impl<S: NamedService> NamedService for Intake<S> {
    const NAME: &'static str = S::NAME;
}

impl<S: Service<Request<AxumBody>, Response = Response<Body>>> Service<Request<Body>>
    for Intake<S>
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = MapOk<S::Future, fn(Response<Body>) -> Response<Body>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let mut meter = Meter::new(Arc::clone(&self.budget));
        let metered = |body| {
            AxumBody::from_stream(AxumBody::new(body).into_data_stream().map(move |chunk| {
                let chunk = chunk?;
                meter.take(&chunk)?;
                Ok::<_, StdError>(chunk)
            }))
        };
        self.service
            .call(request.map(metered))
            .map_ok(with_standard_code)
    }
}

/// Reports an oversized request as RESOURCE_EXHAUSTED, as gRPC specifies. tonic uses OUT_OF_RANGE.
fn with_standard_code(mut response: Response<Body>) -> Response<Body> {
    let status = response.headers_mut().get_mut(Status::GRPC_STATUS);
    if let Some(status) =
        status.filter(|status| Code::from_bytes(status.as_bytes()) == Code::OutOfRange)
    {
        *status = HeaderValue::from(Code::ResourceExhausted as i32);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(bytes: u32) -> Vec<u8> {
        [&[1][..], &bytes.to_be_bytes(), &vec![7; bytes as usize]].concat()
    }

    #[test]
    fn only_the_unfinished_message_counts_however_the_body_is_cut() {
        let body = [
            message(0),
            message(300),
            message(1),
            message(1000)[..105].to_vec(),
        ]
        .concat();
        for chunk_bytes in [1, 2, 5, 7, 306, body.len()] {
            let budget = Intake::new((), 0, BufferScale::new(1 << 20)).budget;
            let mut meter = Meter::new(Arc::clone(&budget));
            body.chunks(chunk_bytes)
                .for_each(|chunk| meter.take(chunk).unwrap());
            assert_eq!(budget.bytes.load(Ordering::Relaxed), 105);
            drop(meter);
            assert_eq!(
                (
                    budget.bytes.load(Ordering::Relaxed),
                    budget.calls.load(Ordering::Relaxed)
                ),
                (0, 0)
            );
        }
    }

    #[test]
    fn a_large_message_beyond_the_budget_is_refused_and_a_small_one_is_not() {
        let budget = Intake::new((), 100_000, BufferScale::new(1 << 20)).budget;
        let large = message(1_000_000);
        let mut meters = [(); 3].map(|()| Meter::new(Arc::clone(&budget)));
        meters[0].take(&large[..90_000]).unwrap();
        assert_eq!(
            meters[1].take(&large[..20_000]).unwrap_err().code(),
            Code::ResourceExhausted
        );
        meters[2].take(&large[..SMALL_BYTES]).unwrap();
    }
}
