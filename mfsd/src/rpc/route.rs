//! `Route`: the file service as the transport takes it. Not the generated server, whose codec copies (`mfs::wire::framing`).

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use mfs::failpoint::{self, Point};
use mfs::wire::framing;
use mfs_proto::v1;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service, http};
use tonic::server::NamedService;

use super::files::FilesService;
use super::run::{Outgoing, Permits};
use super::stream::Conversation;
use super::tree::Tree;
use crate::peer::Peer;

/// Begins a conversation for each call.
pub(crate) struct Route<T: Tree>(pub(super) Arc<FilesService<T>>);

impl<T: Tree> Route<T> {
    fn operate(&self, call: http::Request<Body>) -> Result<http::Response<Body>, Status> {
        let Some(peer) = call.extensions().get::<Peer>().cloned() else {
            return Err(Status::unauthenticated(
                "the file service answers nodes of its cluster only: join it, then connect with the certificate",
            ));
        };
        let requests = framing::requests(call)?;
        let place = self.0.calls.admit(peer.node, self.0.limits())?;
        let (outbox, inbox) = mpsc::unbounded_channel();
        tokio::spawn(Conversation::new(Arc::clone(&self.0), peer, outbox).hold(requests));
        Ok(framing::response(UnboundedReceiverStream::new(inbox).map(move |reply| {
            let _until_all_have_left = &place;
            leave(reply)
        })))
    }
}

impl<T: Tree> Clone for Route<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T: Tree> NamedService for Route<T> {
    const NAME: &'static str = v1::files_server::SERVICE_NAME;
}

impl<T: Tree> Service<http::Request<Body>> for Route<T> {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, call: http::Request<Body>) -> Self::Future {
        Box::pin(std::future::ready(Ok(self.operate(call).unwrap_or_else(Status::into_http))))
    }
}

/// The transport takes a message.
fn leave(Outgoing { message, operation, permits }: Outgoing) -> v1::Reply {
    drop::<Permits>(permits);
    failpoint::reach(Point::Replied, || operation);
    message
}
