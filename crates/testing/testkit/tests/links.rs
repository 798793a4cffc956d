//! Test of the partition proxy's socket filter, which needs root on recent kernels.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_testkit::links::{Destination, Links, Rule};
use quorate_testkit::wait_for;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(20);

#[tokio::test]
async fn a_port_that_is_cut_off_from_all_its_callers_answers_no_handshake() -> Result<()> {
    let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    // Reserves the proxy's port without listening on it.
    let reserved = TcpSocket::new_v4()?;
    reserved.set_reuseaddr(true)?;
    reserved.bind((Ipv4Addr::LOCALHOST, 0).into())?;
    let (advertised, real) = (reserved.local_addr()?, server.local_addr()?);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = server.accept().await {
            drop(stream.write_all(b"hello").await);
        }
    });
    let callers = ["m1", "m2", "m3", "spare"].map(String::from).into();
    let destination = Destination { name: "m1".into(), advertised, real, callers };
    // No process has this id, so all connections are those of clients.
    let processes = || ["m1", "m2", "m3"].map(|name| (name.to_owned(), 0)).into();
    let links = Links::start(vec![destination], Arc::new(processes), Arc::default());
    let is_served = async || {
        let mut greeting = [0; 5];
        TcpStream::connect(advertised).await?.read_exact(&mut greeting).await?;
        ensure!(&greeting == b"hello");
        Ok(())
    };

    let cut = Rule { cut: true, ..Rule::default() };
    links.set("m2", "m1", cut);
    wait_for("an answer while one caller is left", TIMEOUT, is_served).await?;
    links.set("m1", "m3", cut);
    wait_for("no handshake", TIMEOUT, async || {
        let answer = timeout(Duration::from_millis(200), TcpStream::connect(advertised)).await;
        ensure!(answer.is_err(), "{answer:?}");
        Ok(())
    })
    .await?;
    links.heal();
    wait_for("an answer after healing", TIMEOUT, is_served).await.map(drop)
}
