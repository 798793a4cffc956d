use std::io;

use anyhow::{Context, Result, ensure};

use super::*;
use crate::net::closed::closed_address;

/// Far longer than anything takes over loopback.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A server that sends back what it gets.
async fn echo(address: SocketAddr) -> Result<JoinSet<()>> {
    let listener = Listener::bind(address).await?;
    let mut tasks = JoinSet::new();
    tasks.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            connections.spawn(async move {
                let (mut reads, mut writes) = stream.split();
                let _ = tokio::io::copy(&mut reads, &mut writes).await;
            });
        }
    });
    Ok(tasks)
}

async fn connect(address: SocketAddr) -> Result<TcpStream> {
    let (stream, _) =
        crate::wait_for("a connection", TIMEOUT, async || Ok(TcpStream::connect(address).await?))
            .await?;
    Ok(stream)
}

async fn exchange(stream: &mut TcpStream, text: &str) -> Result<()> {
    stream.write_all(text.as_bytes()).await?;
    answer(stream, text).await
}

async fn answer(stream: &mut TcpStream, text: &str) -> Result<()> {
    let mut buffer = vec![0; text.len()];
    timeout(TIMEOUT, stream.read_exact(&mut buffer)).await.context("no answer")??;
    ensure!(buffer == text.as_bytes());
    Ok(())
}

async fn silent(stream: &mut TcpStream) -> Result<()> {
    let mut byte = [0];
    let read = timeout(Duration::from_millis(200), stream.read(&mut byte)).await;
    ensure!(read.is_err(), "something came: {read:?}");
    Ok(())
}

fn links(advertised: SocketAddr, real: SocketAddr) -> Links {
    let callers = ["m1", "m2", "m3", "spare"].map(String::from).into();
    let destination = Destination { name: "m1".into(), advertised, real, callers };
    // No process has this id, so all connections are those of clients.
    let processes = || ["m1", "m2", "m3"].map(|name| (name.to_owned(), 0)).into();
    Links::start(vec![destination], Arc::new(processes), Arc::default())
}

#[tokio::test]
async fn what_is_cut_arrives_when_it_heals() -> Result<()> {
    let (advertised, real) = (closed_address()?, closed_address()?);
    let _server = echo(real).await?;
    let links = links(advertised, real);
    let mut stream = connect(advertised).await?;
    exchange(&mut stream, "one").await?;
    links.set(CLIENTS, "m1", Rule { cut: true, ..Rule::default() });
    stream.write_all(b"two").await?;
    silent(&mut stream).await?;
    // A new connection is neither refused nor served.
    let mut second = connect(advertised).await?;
    second.write_all(b"second").await?;
    silent(&mut second).await?;
    links.heal();
    answer(&mut stream, "two").await?;
    answer(&mut second, "second").await?;
    // The other direction alone.
    links.set("m1", CLIENTS, Rule { cut: true, ..Rule::default() });
    stream.write_all(b"three").await?;
    silent(&mut stream).await?;
    links.heal();
    answer(&mut stream, "three").await
}

#[tokio::test]
async fn a_slow_link_that_is_cut_stays_cut() -> Result<()> {
    let links = links(closed_address()?, closed_address()?);
    let slow = |delay, loss| Rule { delay: Duration::from_millis(delay), loss, ..Rule::default() };
    let cut = Rule { cut: true, ..Rule::default() };
    let rule = || links.rules.borrow().get(&(CLIENTS.to_owned(), "m1".to_owned())).copied();
    for rules in [[cut, slow(30, 0.1), slow(20, 0.5)], [slow(20, 0.5), slow(30, 0.1), cut]] {
        rules.into_iter().for_each(|rule| links.set(CLIENTS, "m1", rule));
        ensure!(rule() == Some(Rule { cut: true, ..slow(30, 0.5) }), "{:?}", rule());
        links.set(CLIENTS, "m1", Rule::default());
        ensure!(rule().is_none(), "{:?}", rule());
    }
    Ok(())
}

#[tokio::test]
async fn delay_and_loss_keep_the_order() -> Result<()> {
    let (advertised, real) = (closed_address()?, closed_address()?);
    let _server = echo(real).await?;
    let links = links(advertised, real);
    let mut stream = connect(advertised).await?;
    let rule = Rule { delay: Duration::from_millis(30), loss: 0.5, ..Rule::default() };
    links.set_both(CLIENTS, "m1", rule);
    let start = Instant::now();
    for text in ["a", "b", "c"] {
        exchange(&mut stream, text).await?;
    }
    ensure!(start.elapsed() >= Duration::from_millis(180), "{:?}", start.elapsed());
    // Pieces that are on their way together: some are lost at first, and those behind them wait.
    stream.set_nodelay(true)?;
    let sent = "abcdefgh";
    for piece in sent.as_bytes().chunks(1) {
        stream.write_all(piece).await?;
        sleep(Duration::from_millis(5)).await;
    }
    answer(&mut stream, sent).await
}

#[tokio::test]
async fn a_dead_server_refuses_through_the_proxy_too() -> Result<()> {
    let (advertised, real) = (closed_address()?, closed_address()?);
    let server = echo(real).await?;
    let _links = links(advertised, real);
    let mut stream = connect(advertised).await?;
    exchange(&mut stream, "one").await?;
    drop(server);
    let end = timeout(TIMEOUT, stream.read(&mut [0])).await.context("the connection stays")?;
    ensure!(matches!(end, Ok(0) | Err(_)), "{end:?}");
    // From the moment that the connection has broken, not some time later.
    let refused = TcpStream::connect(advertised).await;
    let kind = refused.as_ref().err().map(io::Error::kind);
    ensure!(kind == Some(io::ErrorKind::ConnectionRefused), "{refused:?}");
    let _server = echo(real).await?;
    let mut stream = connect(advertised).await?;
    exchange(&mut stream, "two").await
}
