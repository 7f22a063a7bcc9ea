//! What clients leave behind, above all those who do not say goodbye.

use super::*;

#[tokio::test]
async fn streams_count_also_while_no_session_has_them() {
    let greeting = Duration::from_secs(3_600);
    let daemon =
        Daemon::start(TERM, Limits { sessions: 1, streams: 1, greeting, ..Limits::default() });
    let (first, _second) = (daemon.dial().await, daemon.dial().await);
    let refusal = daemon.try_dial().await.err().expect("two are the most");
    assert_eq!(refusal.code(), tonic::Code::ResourceExhausted);
    drop(first);
    let again = async { while daemon.try_dial().await.is_err() {} };
    tokio::time::timeout(PATIENCE, again).await.expect("its place is free");
}

#[tokio::test]
async fn the_next_daemon_does_not_wait_for_a_mount_that_vanished_long_ago() {
    let dir = tempfile::tempdir().expect("a directory");
    let (ledger, term) = (dir.path().join("leases"), Duration::from_millis(100));
    let daemon =
        Daemon::start_on(FakeTree::default(), term, Limits::default(), Some(ledger.clone()));
    let until_it_names = async |clients| {
        let count = || std::fs::read_to_string(&ledger).ok().map(|text| text.lines().count());
        while count() != Some(clients) {
            tokio::time::sleep(term).await;
        }
    };
    let client = daemon.greeted_with(Hello { features: features::LEASES, ..hello(None) }).await;
    tokio::time::timeout(PATIENCE, until_it_names(1)).await.expect("it is written down");
    drop(client);
    tokio::time::timeout(PATIENCE, until_it_names(0)).await.expect("it is taken out");
}

#[tokio::test]
async fn a_session_that_ends_frees_what_it_held() {
    let daemon = Daemon::start(Duration::from_millis(1), Limits::default());
    let (mut client, first) = daemon.greeted(None).await;
    client.call(create(FILE, 1)).await.unwrap();
    drop(client);
    // With a lease term of next to nothing the session goes at the next tick.
    loop {
        let (mut client, welcome) = daemon.greeted(Some(first.session)).await;
        if !welcome.resumed {
            assert_ne!(welcome.session, first.session);
            let unknown = refused(client.call(write(1, b"x")).await);
            assert_eq!(unknown.code, ProtocolCode::UnknownOpen);
            client.send(ClientMessage::Goodbye);
            assert_eq!(client.receive().await, None, "a goodbye ends the stream");
            return;
        }
    }
}
