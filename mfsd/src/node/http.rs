//! HTTP/2 on the connections of other nodes.
//!
//! Not tonic's own server, which leaves no choice of who runs a connection: the answer to an operation on a file is written to
//! the socket by the thread that has done it (`mfs::eager`). Nothing else that is served may run there, since such a thread
//! lacks most capabilities, as would all threads and processes that it began.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioIo, TokioTimer};
use mfs::eager;
use mfs::net::{Fate, Observed, keepalive, tcp};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::service::Routes;
use tower::ServiceExt;

use super::parts::FILES;
use super::{CONNECTION_WINDOW, MAX_FRAME, STREAM_WINDOW};
use crate::listener::PeerStream;

/// Runs the streams of one connection: eagerly as long as all of them are of the file service.
#[derive(Debug, Clone, Default)]
struct Streams {
    has_others: Arc<AtomicBool>,
}

/// Serves connections until `stop`, when each ends with its last stream.
pub(super) async fn serve(
    mut incoming: mpsc::Receiver<PeerStream>,
    routes: Routes,
    (tasks, stop): (TaskTracker, CancellationToken),
) {
    let routes = routes.prepare();
    while let Some(Some(stream)) = stop.run_until_cancelled(incoming.recv()).await {
        eager::spawn(tasks.track_future(serve_connection(stream, routes.clone(), stop.clone())));
    }
}

/// Serves one as long as its peer shows that it lives. Who comes by the local socket need not: the kernel closes that when he
/// does not, and a command that was stopped (ctrl-Z) cannot answer.
async fn serve_connection(stream: PeerStream, routes: Routes, stop: CancellationToken) {
    let (known, streams) = (stream.connection().clone(), Streams::default());
    let (socket, fate) = (stream.socket(), Fate::default());
    let _watch = keepalive::watch(fate.clone(), move || tcp::queue_moved(&socket));
    let stream = Observed::new(stream, fate);
    let mut settings = http2::Builder::new(streams.clone());
    settings
        .timer(TokioTimer::new())
        .max_frame_size(MAX_FRAME)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_concurrent_streams(None)
        .keep_alive_interval(keepalive::INTERVAL)
        .keep_alive_timeout(keepalive::PING_TIMEOUT);
    let service = hyper::service::service_fn(move |mut request: hyper::Request<Incoming>| {
        streams.note(request.uri().path());
        request.extensions_mut().insert(known.clone());
        routes.clone().oneshot(request)
    });
    let mut connection = std::pin::pin!(settings.serve_connection(TokioIo::new(stream), service));
    let ended = match stop.run_until_cancelled(&mut connection).await {
        Some(ended) => ended,
        None => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!("a connection broke: {error}");
    }
}

// === impl Streams ===

impl Streams {
    /// A stream begins that calls this method; its task is made of what the service answers, and so comes later.
    fn note(&self, path: &str) {
        if path.split('/').nth(1) != Some(FILES) {
            self.has_others.store(true, Ordering::Relaxed);
        }
    }
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Streams {
    fn execute(&self, stream: F) {
        if self.has_others.load(Ordering::Relaxed) {
            tokio::spawn(stream);
        } else {
            eager::spawn(stream);
        }
    }
}

#[cfg(test)]
mod tests {
    use hyper::rt::Executor;

    use super::*;

    #[tokio::test]
    async fn only_the_file_service_runs_on_threads_that_serve_files() {
        let streams = Streams::default();
        let runs_at_once = |path: &str| {
            let (tell, mut told) = tokio::sync::oneshot::channel::<()>();
            streams.note(path);
            eager::at_once(|| streams.execute(async move { tell.send(()).unwrap_or(()) }));
            told.try_recv().is_ok()
        };
        assert!(runs_at_once("/mfs.v1.Files/Operate"));
        assert!(!runs_at_once("/mfs.v1.Jobs/mfs.v1.Files"));
        assert!(!runs_at_once("/mfs.v1.Files/Operate"), "it could be taken for the other");
    }
}
