//! gRPC framing of the file service's streams, which copies no large file data.
//!
//! The bytes are those of any gRPC stream (grpc/doc/PROTOCOL-HTTP2.md, "Length-Prefixed-Message"). But tonic's codec copies each
//! message into a buffer of its own, on both sides. Here file data is the last field of its message and a chunk of the body by
//! itself: it leaves from the memory that it was read into, and is used in the memory that it came into.

mod inbound;
mod outbound;
#[cfg(test)]
mod tests;

use http::header::{CONTENT_TYPE, TE};
use http::{HeaderMap, HeaderValue, Method, Uri};
use mfs_proto::v1;
use tokio_stream::Stream;
use tonic::Status;
use tonic::body::Body;

pub use self::inbound::Inbound;
use self::outbound::Outbound;

/// The one method of the file service.
const OPERATE: &str = "/mfs.v1.Files/Operate";

/// Bytes before each message: whether it is compressed, and its length.
const PREFIX: usize = 5;

/// Data of so many bytes is worth a chunk of its own; smaller messages that are ready together share one of about as many.
const LARGE: usize = 32 << 10;

/// The call that carries these requests.
pub fn call(
    requests: impl Stream<Item = v1::Request> + Send + Unpin + 'static,
) -> http::Request<Body> {
    let mut call = http::Request::new(Body::new(Outbound::new(requests, None)));
    *call.method_mut() = Method::POST;
    *call.uri_mut() = Uri::from_static(OPERATE);
    *call.headers_mut() = headers();
    call.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
    call
}

/// The requests of a call.
///
/// # Errors
/// It is of another method, or compressed.
pub fn requests(call: http::Request<Body>) -> Result<Inbound<v1::Request>, Status> {
    if call.uri().path() != OPERATE {
        return Err(Status::unimplemented("the file service has one method, Operate"));
    }
    if call.headers().get("grpc-encoding").is_some_and(|encoding| encoding != "identity") {
        return Err(compressed());
    }
    Ok(Inbound::new(call.into_body()))
}

/// The response that carries these replies, and ends well when they end.
pub fn response(
    replies: impl Stream<Item = v1::Reply> + Send + Unpin + 'static,
) -> http::Response<Body> {
    let trailers = HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static("0"))]);
    let mut response = http::Response::new(Body::new(Outbound::new(replies, Some(trailers))));
    *response.headers_mut() = headers();
    response
}

/// The replies of a response.
///
/// # Errors
/// The call was refused.
pub fn replies(response: http::Response<Body>) -> Result<Inbound<v1::Reply>, Status> {
    status_in(response.headers())?;
    if !response.status().is_success() {
        return Err(Status::unknown(format!("it answers with HTTP status {}", response.status())));
    }
    Ok(Inbound::new(response.into_body()))
}

fn headers() -> HeaderMap {
    HeaderMap::from_iter([(CONTENT_TYPE, tonic::metadata::GRPC_CONTENT_TYPE)])
}

/// The failure that headers or trailers tell of, if any.
fn status_in(headers: &HeaderMap) -> Result<(), Status> {
    let failure = Status::from_header_map(headers).filter(|said| said.code() != tonic::Code::Ok);
    failure.map_or(Ok(()), Err)
}

fn compressed() -> Status {
    Status::unimplemented("the file service takes no compressed messages: turn compression off")
}
