//! Blocking TCP servers and clients. Their sockets belong to the calling thread's network namespace.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use quorate_metrics::percentile;
use socket2::SockRef;

/// Timeout of a socket operation that is expected to succeed.
pub const IO_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of a polling attempt; it bounds the error that a lost packet adds to a measured delay.
const PROBE_TIMEOUT: Duration = Duration::from_millis(50);
/// Pause between polling attempts, which leaves the CPUs to the cluster.
const PROBE_INTERVAL: Duration = Duration::from_millis(1);
/// How long polling goes on.
const POLL_TIMEOUT: Duration = Duration::from_secs(30);
const BLOCK_BYTES: usize = 128 * 1024;

/// What a server does with a connection before it closes it.
#[derive(Clone, Copy, Debug)]
pub enum Server {
    /// Sends one byte, which identifies the pod.
    Greeter(u8),
    /// Discards all input.
    Sink,
}

impl Server {
    /// Serves one connection at a time until the process exits, and returns the bound address.
    pub fn start(self, address: SocketAddr) -> Result<SocketAddr> {
        let listener =
            TcpListener::bind(address).with_context(|| format!("failed to listen on {address}"))?;
        let bound = listener.local_addr()?;
        // Thread "server": if it ends, its clients fail, and with them the benchmark.
        std::thread::Builder::new().name("server".into()).spawn(move || {
            let mut buffer = vec![0; BLOCK_BYTES];
            while let Ok((stream, _)) = listener.accept() {
                // The client reports a failed connection.
                let _ = self.serve(stream, &mut buffer);
            }
        })?;
        Ok(bound)
    }

    fn serve(self, mut stream: TcpStream, buffer: &mut [u8]) -> io::Result<()> {
        match self {
            Self::Greeter(id) => stream.write_all(&[id]),
            Self::Sink => {
                stream.set_read_timeout(Some(IO_TIMEOUT))?;
                while stream.read(buffer)? > 0 {}
                Ok(())
            }
        }
    }
}

fn connect(address: SocketAddr, timeout: Duration) -> Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&address, timeout)
        .with_context(|| format!("failed to connect to {address}"))?;
    stream.set_read_timeout(Some(timeout))?;
    Ok(stream)
}

/// Makes one connection to a greeter, and returns the pod's ID.
pub fn greet(address: SocketAddr, timeout: Duration) -> Result<u8> {
    let mut stream = connect(address, timeout)?;
    // Closing with a reset leaves neither a socket nor a conntrack entry in TIME_WAIT. Reading up
    // to the server's FIN first keeps the two from crossing.
    SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).with_context(|| format!("failed to read from {address}"))?;
    answer.first().copied().with_context(|| format!("{address} closed without an answer"))
}

/// Gbit/s to a sink over one connection, which sends for `duration`.
pub fn throughput(address: SocketAddr, duration: Duration) -> Result<f64> {
    let mut stream = connect(address, IO_TIMEOUT)?;
    stream.set_write_timeout(Some(IO_TIMEOUT))?;
    let block = vec![1; BLOCK_BYTES];
    let (start, mut bytes) = (Instant::now(), 0_usize);
    while start.elapsed() < duration {
        stream.write_all(&block).with_context(|| format!("failed to write to {address}"))?;
        bytes += block.len();
    }
    // The sink closes once it has read everything, so buffered data does not count as delivered.
    stream.shutdown(Shutdown::Write)?;
    stream.read_to_end(&mut Vec::new()).with_context(|| format!("{address} did not close"))?;
    Ok(bytes as f64 * 8e-9 / start.elapsed().as_secs_f64())
}

/// Sequential connections per second to a greeter, over `duration`.
pub fn connection_rate(address: SocketAddr, duration: Duration) -> Result<f64> {
    let (start, mut count) = (Instant::now(), 0_u32);
    while start.elapsed() < duration {
        greet(address, IO_TIMEOUT)?;
        count += 1;
    }
    Ok(f64::from(count) / start.elapsed().as_secs_f64())
}

/// Median microseconds of a connection to a greeter, over `duration`.
pub fn latency(address: SocketAddr, duration: Duration) -> Result<f64> {
    let (start, mut times) = (Instant::now(), Vec::new());
    while start.elapsed() < duration {
        let attempt = Instant::now();
        greet(address, IO_TIMEOUT)?;
        times.push(attempt.elapsed().as_secs_f64() * 1e6);
    }
    Ok(percentile(&times, 0.5))
}

/// Polls until `streak` consecutive connections are answered by the pod `id`, or by any if it is
/// `None`. Returns the time of the first of these answers.
pub fn poll(address: SocketAddr, id: Option<u8>, streak: usize) -> Result<Instant> {
    let (start, mut answers) = (Instant::now(), Vec::new());
    loop {
        let answer = greet(address, PROBE_TIMEOUT);
        match answer {
            Ok(pod) if id.is_none_or(|id| id == pod) => answers.push(Instant::now()),
            _ => answers.clear(),
        }
        if let Some(first) = answers.first().filter(|_| answers.len() >= streak) {
            return Ok(*first);
        }
        ensure!(
            start.elapsed() < POLL_TIMEOUT,
            "{address} did not give the expected answers within {POLL_TIMEOUT:?}; last: {answer:?}"
        );
        std::thread::sleep(PROBE_INTERVAL);
    }
}

#[cfg(test)]
#[path = "traffic_test.rs"]
mod tests;
