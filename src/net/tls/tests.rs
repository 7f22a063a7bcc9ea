//! The records against those of rustls, and against who changes them on their way.

use std::io::ErrorKind;
use std::sync::{Arc, LazyLock};

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use rustls::CipherSuite::{
    TLS13_AES_128_GCM_SHA256, TLS13_AES_256_GCM_SHA384, TLS13_CHACHA20_POLY1305_SHA256,
};
use rustls::crypto::CryptoProvider;
use rustls::server::ServerConfig;
use rustls::{CipherSuite, PeerMisbehaved};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;
use crate::clock;
use crate::identity::{Authority, Credentials, NodeKey, any_server};
use crate::net::member::tests::credentials;

type Ours = TlsStream<DuplexStream>;
type Theirs = tokio_rustls::TlsStream<DuplexStream>;

/// Of both sides.
static NODE: LazyLock<Arc<Credentials>> = LazyLock::new(founder);

const SUITES: [CipherSuite; 3] =
    [TLS13_AES_128_GCM_SHA256, TLS13_AES_256_GCM_SHA384, TLS13_CHACHA20_POLY1305_SHA256];

/// Room for all that a test writes before it reads.
const WIDE: usize = 1 << 22;

fn founder() -> Arc<Credentials> {
    let authority = Authority::found(clock::unix_seconds()).unwrap();
    credentials(&authority, NodeKey::generate().unwrap(), &[])
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(work)
}

fn data(size: usize) -> Vec<u8> {
    (0..=250).cycle().take(size).collect()
}

/// Of a server that knows one cipher.
fn server_of(suite: CipherSuite) -> Arc<ServerConfig> {
    let mut provider = CryptoProvider::clone(NODE.server_config().crypto_provider());
    provider.cipher_suites.retain(|known| known.suite() == suite);
    server_by(provider)
}

/// It asks for no certificate.
fn server_by(provider: CryptoProvider) -> Arc<ServerConfig> {
    let usual = NODE.server_config();
    let builder = ServerConfig::builder_with_provider(provider.into());
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let mut config = builder.with_cert_resolver(Arc::clone(&usual.cert_resolver));
    (config.send_tls13_tickets, config.enable_secret_extraction) = (0, true);
    config.into()
}

/// With rustls at the other end of a pipe of so many bytes.
async fn with_rustls(is_client: bool, server: Arc<ServerConfig>, room: usize) -> (Ours, Theirs) {
    let ((near, far), client) = (duplex(room), NODE.client_config());
    if is_client {
        let theirs = TlsAcceptor::from(server).accept(far);
        let both = tokio::try_join!(Ours::connect(near, client, any_server()), theirs).unwrap();
        (both.0, both.1.into())
    } else {
        let theirs = TlsConnector::from(client).connect(any_server(), far);
        let both = tokio::try_join!(Ours::accept(near, server), theirs).unwrap();
        (both.0, both.1.into())
    }
}

/// The record of a ClientHello; with the extension `early_data`, anything may follow that cannot be decrypted (RFC 8446, 4.2.10).
fn hello(is_early: bool) -> Vec<u8> {
    let mut hello = Vec::new();
    let mut client = rustls::ClientConnection::new(NODE.client_config(), any_server()).unwrap();
    client.write_tls(&mut hello).unwrap();
    if is_early {
        let length = |hello: &[u8], at: usize| u16::from_be_bytes([hello[at], hello[at + 1]]);
        // Behind version, random and session id; then ciphers and one method of compression.
        let ciphers = HEADER + 4 + 2 + 32 + 33;
        let extensions = ciphers + 2 + usize::from(length(&hello, ciphers)) + 2;
        for at in [3, HEADER + 2, extensions] {
            let longer = length(&hello, at) + 4;
            hello[at..at + 2].copy_from_slice(&longer.to_be_bytes());
        }
        hello.extend([0, 42, 0, 0]);
    }
    hello
}

/// What a server makes of a client that says this and no more.
async fn accept(bytes: &[u8]) -> io::Result<Ours> {
    let (mut near, far) = duplex(WIDE);
    near.write_all(bytes).await?;
    near.shutdown().await?;
    Ours::accept(far, NODE.server_config()).await
}

/// Client and server.
async fn pair() -> (Ours, Ours) {
    let (near, far) = duplex(WIDE);
    let client = Ours::connect(near, NODE.client_config(), any_server());
    tokio::try_join!(client, Ours::accept(far, NODE.server_config())).unwrap()
}

/// Takes a record away from its sender.
fn record(sender: &mut Ours, kind: ContentType, content: &[u8]) -> Vec<u8> {
    let sealed = &mut sender.records.sealed;
    sealed.say(kind, content).unwrap();
    let record = sealed.unsent().to_vec();
    sealed.advance(record.len());
    record
}

/// What a server reads of the bytes that `wire` makes of its client's records, and why no more.
async fn read_of(wire: impl FnOnce(&mut Ours) -> Vec<u8>) -> (Vec<u8>, io::Result<usize>) {
    let (mut client, mut server) = pair().await;
    let bytes = wire(&mut client);
    client.socket.write_all(&bytes).await.unwrap();
    client.socket.shutdown().await.unwrap();
    let mut read = Vec::new();
    let end = server.read_to_end(&mut read).await;
    (read, end)
}

fn cause<T: std::fmt::Debug>(result: io::Result<T>) -> Error {
    let error = result.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidData, "{error}");
    error.downcast().unwrap()
}

async fn write_parts(stream: &mut Ours, parts: &[Vec<u8>]) {
    let mut parts: Vec<_> = parts.iter().map(|part| IoSlice::new(part)).collect();
    let mut parts = &mut parts[..];
    while !parts.is_empty() {
        let written = stream.write_vectored(parts).await.unwrap();
        IoSlice::advance_slices(&mut parts, written);
    }
    stream.shutdown().await.unwrap();
}

async fn read_by(stream: &mut Ours, sizes: &[usize]) -> Vec<u8> {
    let (read, end) = read_until_end(stream, sizes).await;
    end.unwrap();
    read
}

async fn read_until_end(stream: &mut Ours, sizes: &[usize]) -> (Vec<u8>, io::Result<()>) {
    let (mut read, mut sizes) = (Vec::new(), sizes.iter().cycle());
    loop {
        let mut piece = vec![0; *sizes.next().unwrap()];
        match stream.read(&mut piece).await {
            Ok(length @ 1..) => read.extend_from_slice(&piece[..length]),
            end => return (read, end.map(drop)),
        }
    }
}

/// Lets the reader have each piece before the next.
async fn send_by(socket: &mut DuplexStream, mut bytes: &[u8], sizes: &[usize]) {
    for size in sizes.iter().cycle() {
        let piece = bytes.split_off(..bytes.len().min(*size)).unwrap();
        if piece.is_empty() {
            break;
        }
        socket.write_all(piece).await.unwrap();
        tokio::task::yield_now().await;
    }
    socket.shutdown().await.unwrap();
}

fn length() -> impl Strategy<Value = usize> {
    prop_oneof![1..40_usize, LONGEST - 2..LONGEST + 3, 1..20 * LONGEST]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn rustls_reads_what_is_written_and_writes_what_is_read(
        is_client: bool,
        suite in select(&SUITES[..]),
        room in prop_oneof![Just(WIDE), 2_000..50_000_usize],
        lengths in vec(prop_oneof![1 => Just(0), 5 => length()], 0..6),
        readings in vec(length(), 1..5),
    ) {
        let parts: Vec<_> = lengths.into_iter().map(data).collect();
        let (there, back) = block_on(async {
            let (mut ours, mut theirs) = with_rustls(is_client, server_of(suite), room).await;
            let mut there = Vec::new();
            tokio::join!(write_parts(&mut ours, &parts), theirs.read_to_end(&mut there)).1.unwrap();
            let echo = async {
                theirs.write_all(&there).await.unwrap();
                theirs.shutdown().await.unwrap();
            };
            let back = tokio::join!(read_by(&mut ours, &readings), echo).0;
            (there, back)
        });
        prop_assert!(there == parts.concat() && back == there);
    }

    /// Wherever a stretch of the wire is replaced, and however it and the reading are cut.
    #[test]
    fn all_that_came_before_a_forgery_is_read_and_nothing_else(
        shapes in vec((length(), prop_oneof![Just(0), 0..300_usize]), 1..12),
        (place, removed) in (any::<prop::sample::Index>(), prop_oneof![0..3_usize, length()]),
        inserted in vec(prop_oneof![0..25_u8, any::<u8>()], 0..8),
        (pieces, readings) in (vec(length(), 1..5), vec(length(), 1..5)),
    ) {
        let (read, wanted) = block_on(async {
            let (mut client, mut server) = pair().await;
            let (mut wire, mut contents) = (Vec::new(), Vec::new());
            for (length, padding) in shapes {
                let content = data(length.min(LONGEST - 1 - padding));
                let inner = [&content[..], &[23], &vec![0; padding]].concat();
                wire.extend(record(&mut client, 0.into(), &inner));
                contents.push((wire.len(), content));
            }
            let at = place.index(wire.len());
            let forged = [&wire[..at], &inserted, &wire[wire.len().min(at + removed)..]].concat();
            let same = wire.iter().zip(&forged).take_while(|(one, other)| one == other).count();
            contents.retain(|(end, _)| *end <= same);
            let sent = send_by(&mut client.socket, &forged, &pieces);
            let (read, end) = tokio::join!(read_until_end(&mut server, &readings), sent).0;
            assert!(end.is_err(), "nobody has said that there is no more");
            (read, contents.into_iter().flat_map(|(_, content)| content).collect::<Vec<_>>())
        });
        prop_assert!(read == wanted);
    }

    /// A member has the key.
    #[test]
    fn whatever_a_peer_seals_ends_without_a_panic(
        records in vec((select(&[0, 20, 21, 22, 23][..]), vec(select(&[0, 1, 2, 21, 22, 23, 24, 90][..]), 0..7)), 0..6),
    ) {
        let wire = |client: &mut Ours| {
            records.iter().flat_map(|(kind, inner)| record(client, (*kind).into(), inner)).collect()
        };
        let (read, _) = block_on(read_of(wire));
        prop_assert!(read.len() <= records.iter().map(|(_, inner)| inner.len()).sum());
    }

    #[test]
    fn what_follows_a_hello_is_refused_without_a_panic(
        is_early: bool,
        records in vec((20..24_u8, vec(0..4_u8, 0..60)), 0..5),
    ) {
        let record = |(kind, body): &(u8, Vec<u8>)| {
            [&[*kind, 3, 3, 0, u8::try_from(body.len()).unwrap()], &body[..]].concat()
        };
        let bytes = [hello(is_early), records.iter().flat_map(record).collect()].concat();
        prop_assert!(block_on(accept(&bytes)).is_err());
    }
}

#[tokio::test]
async fn a_handshake_may_come_in_pieces_and_with_data_behind_it() {
    let (near, far) = duplex(WIDE);
    let mut config = Arc::unwrap_or_clone(NODE.client_config());
    config.max_fragment_size = Some(32);
    let client = async {
        let mut theirs = TlsConnector::from(Arc::new(config)).connect(any_server(), near).await?;
        theirs.write_all(&data(100)).await?;
        theirs.shutdown().await.map(|()| theirs)
    };
    let (_theirs, mut ours) =
        tokio::try_join!(client, Ours::accept(far, NODE.server_config())).unwrap();
    assert!(!ours.records.received.sealed().is_empty(), "the data has come with the handshake");
    assert_eq!(ours.peer_certificates(), Some(NODE.identity().chain()));
    assert_eq!(read_by(&mut ours, &[1_000]).await, data(100));
}

#[tokio::test]
async fn a_handshake_has_few_records() {
    let flood = |empty| [hello(true), [23, 3, 3, 0, 0].repeat(empty)].concat();
    assert_eq!(accept(&flood(200)).await.unwrap_err().kind(), ErrorKind::UnexpectedEof);
    assert_eq!(cause(accept(&flood(300)).await), InvalidMessage::HandshakePayloadTooLarge.into());
}

#[tokio::test]
async fn a_client_is_asked_for_another_key_share() {
    let mut provider = CryptoProvider::clone(NODE.server_config().crypto_provider());
    provider.kx_groups.retain(|group| group.name() == rustls::NamedGroup::secp256r1);
    for is_client in [true, false] {
        let (mut ours, mut theirs) =
            with_rustls(is_client, server_by(provider.clone()), WIDE).await;
        let kind = theirs.get_ref().1.handshake_kind();
        assert_eq!(kind, Some(rustls::HandshakeKind::FullWithHelloRetryRequest));
        theirs.write_u8(7).await.unwrap();
        assert_eq!(ours.read_u8().await.unwrap(), 7);
    }
}

/// What is recorded today is not to be read by a quantum computer later (draft-ietf-tls-ecdhe-mlkem).
#[tokio::test]
async fn keys_are_exchanged_by_a_curve_and_a_lattice_together() {
    for is_client in [true, false] {
        let (_ours, theirs) = with_rustls(is_client, NODE.server_config(), WIDE).await;
        let group = theirs.get_ref().1.negotiated_key_exchange_group().map(|group| group.name());
        assert_eq!(group, Some(rustls::NamedGroup::X25519MLKEM768));
    }
}

#[tokio::test]
async fn who_is_refused_hears_of_it() {
    let (near, far) = duplex(WIDE);
    let client = Ours::connect(near, founder().client_config(), any_server());
    let (client, server) = tokio::join!(client, Ours::accept(far, NODE.server_config()));
    assert!(matches!(cause(client), Error::InvalidCertificate(_)));
    assert!(matches!(cause(server), Error::AlertReceived(_)));

    let (near, far) = duplex(WIDE);
    let mut config = Arc::unwrap_or_clone(NODE.client_config());
    config.client_auth_cert_resolver = founder().client_config().client_auth_cert_resolver.clone();
    let client = Ours::connect(near, config.into(), any_server());
    let (client, server) = tokio::join!(client, Ours::accept(far, NODE.server_config()));
    assert!(matches!(cause(server), Error::InvalidCertificate(_)));
    assert!(matches!(cause(client.unwrap().read_u8().await), Error::AlertReceived(_)));
}

#[tokio::test]
async fn keys_are_changed_before_they_are_worn_out() {
    let (mut client, mut server) = pair().await;
    assert_eq!(client.records.sealed.limit, 1 << 24);
    client.records.sealed.limit = 4;
    for _ in 0..20 {
        client.write_u8(7).await.unwrap();
        assert_eq!(server.read_u8().await.unwrap(), 7);
        assert!(server.records.key.used() < 4);
    }
    for (is_client, suite) in [true, false].into_iter().flat_map(|side| SUITES.map(|it| (side, it)))
    {
        let (mut ours, mut theirs) = with_rustls(is_client, server_of(suite), WIDE).await;
        ours.records.sealed.limit = 4;
        let (parts, mut read) = ([data(20 * LONGEST)], Vec::new());
        write_parts(&mut ours, &parts).await;
        theirs.read_to_end(&mut read).await.unwrap();
        assert!(read == parts[0]);
    }
}

#[tokio::test]
async fn a_peer_that_changes_its_key_and_asks_for_a_new_one_gets_it() {
    for is_client in [true, false] {
        let (mut ours, mut theirs) = with_rustls(is_client, NODE.server_config(), WIDE).await;
        for round in 0..3 {
            match &mut theirs {
                Theirs::Client(theirs) => theirs.get_mut().1.refresh_traffic_keys().unwrap(),
                Theirs::Server(theirs) => theirs.get_mut().1.refresh_traffic_keys().unwrap(),
            }
            theirs.write_u8(round).await.unwrap();
            assert_eq!((ours.read_u8().await.unwrap(), ours.records.key.used()), (round, 1));
            ours.records.seal(&[IoSlice::new(&[round])]).unwrap();
            // KeyUpdate, then the byte.
            assert_eq!(ours.records.sealed.unsent().len(), 2 * (HEADER + 1 + TAG) + 5 + 1);
            ours.flush().await.unwrap();
            assert_eq!(theirs.read_u8().await.unwrap(), round);
        }
    }
}

#[tokio::test]
async fn nothing_is_read_of_a_record_with_one_other_bit_nor_behind_it() {
    for at in 0..HEADER + 6 + 1 + TAG {
        let (read, end) = read_of(|client| {
            let mut records = [&b"first"[..], b"second", &[3; 300]]
                .map(|content| record(client, ContentType::ApplicationData, content));
            records[1][at] ^= 1;
            records.concat()
        })
        .await;
        assert_eq!((&read[..], end.unwrap_err().kind()), (&b"first"[..], ErrorKind::InvalidData));
    }
}

#[tokio::test]
async fn records_are_neither_repeated_nor_left_out() {
    for order in [[0, 0, 1], [0, 2, 1]] {
        let (read, end) = read_of(|client| {
            let records =
                [b"a", b"b", b"c"].map(|it| record(client, ContentType::ApplicationData, it));
            order.map(|at| &records[at][..]).concat()
        })
        .await;
        assert_eq!((&read[..], cause(end)), (&b"a"[..], Error::DecryptError));
    }
}

#[tokio::test]
async fn only_the_peer_can_say_that_there_is_no_more() {
    let last = |client: &mut Ours| record(client, ContentType::ApplicationData, b"a");
    let (read, end) = read_of(last).await;
    assert_eq!((&read[..], end.unwrap_err().kind()), (&b"a"[..], ErrorKind::UnexpectedEof));
    let (_, end) = read_of(|_| vec![21, 3, 3, 0, 2, 1, 0]).await;
    assert_eq!(cause(end), unexpected(ContentType::Alert));
    let (read, end) =
        read_of(|it| [record(it, ContentType::Alert, &[1, 0]), last(it)].concat()).await;
    assert_eq!((read.len(), end.unwrap()), (0, 0));
}

#[tokio::test]
async fn padding_is_no_data() {
    let padded = |client: &mut Ours| record(client, 0.into(), &[0, 7, 0, 23, 0, 0]);
    assert_eq!(read_of(padded).await.0, [0, 7, 0]);
}

#[tokio::test]
async fn what_has_no_place_behind_a_handshake_ends_the_connection() {
    use ContentType::{Alert, ApplicationData, ChangeCipherSpec, Handshake};
    for (kind, content, times, error) in [
        (Handshake, &[4, 0, 0, 1, 0][..], 1, unexpected(Handshake)),
        (Handshake, &[24, 0, 0, 1, 2], 1, unexpected(Handshake)),
        (Handshake, &[24, 0, 0, 1, 0, 24], 1, unexpected(Handshake)),
        (ChangeCipherSpec, &[1], 1, unexpected(ChangeCipherSpec)),
        (Alert, &[2], 1, InvalidMessage::MessageTooShort.into()),
        (Alert, &[1, 40], 1, Error::AlertReceived(AlertDescription::HandshakeFailure)),
        (0.into(), &[0, 0], 1, PeerMisbehaved::IllegalTlsInnerPlaintext.into()),
        (ApplicationData, &[1; LONGEST + 1], 1, Error::PeerSentOversizedRecord),
        (ApplicationData, &[], 33, PeerMisbehaved::TooManyEmptyFragments.into()),
    ] {
        let (read, end) =
            read_of(|it| (0..times).flat_map(|_| record(it, kind, content)).collect()).await;
        assert_eq!((read.len(), cause(end)), (0, error));
    }
    assert_eq!(
        cause(read_of(|_| vec![23, 3, 3, 0xff, 0xff]).await.1),
        Error::PeerSentOversizedRecord
    );
    assert_eq!(cause(read_of(|_| vec![23, 3, 3, 0, 1, 0]).await.1), Error::DecryptError);
}

#[tokio::test]
async fn after_a_forgery_nothing_is_written_but_the_alert() {
    let (mut client, mut server) = pair().await;
    client.socket.write_all(&[&[23, 3, 3, 0, 20][..], &[0; 20]].concat()).await.unwrap();
    assert_eq!(cause(server.read_u8().await), Error::DecryptError);
    assert_eq!(cause(server.write_u8(1).await), Error::DecryptError);
    assert_eq!(cause(client.read_u8().await), Error::AlertReceived(AlertDescription::BadRecordMac));
}
