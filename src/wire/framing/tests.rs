//! The framing against prost's own encoding, and against bytes of any kind.

use std::collections::VecDeque;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use hyper::body::{Body as _, Frame};
use proptest::collection::vec;
use proptest::prelude::*;
use prost::Message;
use tonic::Code;

use super::*;

struct Frames(VecDeque<Frame<Bytes>>);

impl hyper::body::Body for Frames {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Poll::Ready(self.0.pop_front().map(Ok))
    }
}

fn ready<T>(work: impl Future<Output = T>) -> T {
    match pin!(work).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(done) => done,
        Poll::Pending => panic!("it waits, though all is there"),
    }
}

fn all<M: Message + Default>(mut inbound: Inbound<M>) -> Result<Vec<M>, Code> {
    let messages = std::iter::from_fn(|| ready(inbound.message()).transpose());
    messages.collect::<Result<_, _>>().map_err(|status| status.code())
}

fn bytes_of(mut body: Body) -> Vec<u8> {
    let next = || ready(std::future::poll_fn(|context| Pin::new(&mut body).poll_frame(context)));
    let chunks = std::iter::from_fn(next).filter_map(|frame| frame.unwrap().into_data().ok());
    chunks.collect::<Vec<_>>().concat()
}

/// What is read of these bytes, when the first chunks have these sizes.
fn read_cut(bytes: &[u8], sizes: &[usize]) -> Result<Vec<v1::Request>, Code> {
    let mut bytes = Bytes::copy_from_slice(bytes);
    let sizes = sizes.iter().chain(&[usize::MAX]);
    let chunks = sizes.map(|size| Frame::data(bytes.split_to(bytes.len().min(*size))));
    all(Inbound::new(Body::new(Frames(chunks.collect()))))
}

fn data(size: usize) -> Bytes {
    (0..=250).cycle().take(size).collect()
}

fn write(data: Bytes) -> v1::Request {
    let more = vec![v1::Piece { offset: 9, data: data.slice(..data.len() / 100) }];
    let write = v1::Write { open: 3, data, more, appends: Some(true), ..Default::default() };
    let body = Some(v1::request::Body::Write(write));
    v1::Request { request_id: 7, released: vec![1, 2], body, ..Default::default() }
}

#[test]
fn large_data_arrives_in_the_memory_that_it_left_from() {
    let data = data(LARGE);
    let sent = write(data.clone());
    let came = all(requests(call(tokio_stream::iter([sent.clone()]))).unwrap()).unwrap();
    assert_eq!(came, [sent]);
    let Some(v1::request::Body::Write(write)) = &came[0].body else { panic!() };
    assert_eq!(write.data.as_ptr(), data.as_ptr());

    let body = Some(v1::reply::Body::Data(data.clone()));
    let sent = v1::Reply { request_id: 7, body, ..Default::default() };
    let came = all(replies(response(tokio_stream::iter([sent.clone()]))).unwrap()).unwrap();
    assert_eq!(came, [sent]);
    let Some(v1::reply::Body::Data(read)) = &came[0].body else { panic!() };
    assert_eq!(read.as_ptr(), data.as_ptr());
}

#[test]
fn what_is_no_message_ends_the_stream() {
    assert_eq!(read_cut(&[1, 0, 0, 0, 0], &[]), Err(Code::Unimplemented));
    assert_eq!(read_cut(&[0, 0, 0x20, 0, 1], &[]), Err(Code::OutOfRange));
    for broken in [&[0, 0][..], &[0, 0, 0x20, 0, 0, 8], &[0, 0, 0, 0, 1, 0xff]] {
        assert_eq!(read_cut(broken, &[]), Err(Code::Internal));
    }
}

#[test]
fn refusals_are_told_by_headers_and_by_trailers() {
    let refusal = Status::unavailable("not now").into_http::<Body>();
    let trailers = Frames([Frame::trailers(refusal.headers().clone())].into());
    assert_eq!(replies(refusal).unwrap_err().message(), "not now");
    assert_eq!(all(Inbound::<v1::Reply>::new(Body::new(trailers))), Err(Code::Unavailable));
    let other = http::Request::post("/mfs.v1.Files/Other");
    for call in [other, http::Request::post(OPERATE).header("grpc-encoding", "gzip")] {
        let refused = requests(call.body(Body::empty()).unwrap()).unwrap_err();
        assert_eq!(refused.code(), Code::Unimplemented);
    }
}

proptest! {
    #[test]
    fn messages_are_the_same_wherever_they_are_cut(
        lengths in vec(prop_oneof![0..9_usize, LARGE - 2..LARGE + 2, 0..3 * LARGE], 0..5),
        sizes in vec(prop_oneof![0..9_usize, 0..2 * LARGE], 0..20),
    ) {
        let sent: Vec<_> = lengths.into_iter().map(data).map(write).collect();
        let framed = |message: &v1::Request| {
            let length = u32::try_from(message.encoded_len()).unwrap().to_be_bytes();
            [&[0][..], &length, &message.encode_to_vec()].concat()
        };
        let usual = sent.iter().map(framed).collect::<Vec<_>>().concat();
        let ours = bytes_of(call(tokio_stream::iter(sent.clone())).into_body());
        prop_assert_eq!(ours.len(), usual.len());
        prop_assert_eq!(&read_cut(&ours, &sizes).unwrap(), &sent);
        prop_assert_eq!(&read_cut(&usual, &sizes).unwrap(), &sent);
    }

    #[test]
    fn so_is_what_comes_of_any_bytes(
        bytes in vec(prop_oneof![8 => Just(0), 2 => 0..9_u8, 1 => any::<u8>()], 0..40),
        sizes in vec(0..9_usize, 0..20),
    ) {
        prop_assert_eq!(read_cut(&bytes, &sizes), read_cut(&bytes, &[]));
    }
}
