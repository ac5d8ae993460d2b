//! Measures reads of the secret `bench/key` through the Rust library, as the reference in `make bench-sdk`.

use std::time::{Duration, Instant};

use futures::future::try_join_all;
use symbolon_sdk::Error;

const DURATION: Duration = Duration::from_secs(2);

async fn read_repeatedly(client: &symbolon_sdk::Client) -> Result<Vec<Duration>, Error> {
    let (begin, mut times) = (Instant::now(), Vec::new());
    while begin.elapsed() < DURATION {
        let start = Instant::now();
        client.get("bench/key").await?;
        times.push(start.elapsed());
    }
    Ok(times)
}

/// Prints the median time of one read in µs, and the reads a second with 64 in flight. It runs on one thread, as the
/// packages for Python and Node.js do.
#[tokio::main(flavor = "current_thread")]
pub(crate) async fn print_read_times() -> Result<(), Error> {
    let client = symbolon_sdk::connect().await?;
    let mut times = read_repeatedly(&client).await?;
    times.sort_unstable();
    let median = times.get(times.len() / 2).copied().unwrap_or_default();
    let loops = try_join_all((0..64).map(|_| read_repeatedly(&client))).await?;
    let rate = loops.iter().map(Vec::len).sum::<usize>() as f64 / DURATION.as_secs_f64();
    println!("{} {rate}", median.as_secs_f64() * 1e6);
    Ok(())
}
