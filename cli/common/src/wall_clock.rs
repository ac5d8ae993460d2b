//! Waits by the wall clock, because timers stand still while the machine is suspended.

use std::time::{Duration, SystemTime};

/// How often the wall clock is read during a pause.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Waits until the wall clock has advanced by `pause`, or has been set back.
pub async fn wait_on_wall_clock(pause: Duration) {
    wait_on(SystemTime::now, pause).await;
}

async fn wait_on(clock: impl Fn() -> SystemTime, pause: Duration) {
    let start = clock();
    while clock().duration_since(start).is_ok_and(|elapsed| elapsed < pause) {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use std::pin::pin;
    use std::task::{Context, Waker};

    #[tokio::test]
    async fn a_pause_ends_as_soon_as_the_wall_clock_has_jumped() {
        let minute = Duration::from_secs(60);
        let start = SystemTime::UNIX_EPOCH + 120 * minute;
        for (later, is_over) in [
            (start + 60 * minute, true),
            (start - 60 * minute, true),
            (start + minute, false),
        ] {
            let clock = Cell::new(start);
            let waiting = pin!(wait_on(|| clock.replace(later), 3 * minute));
            assert_eq!(
                waiting.poll(&mut Context::from_waker(Waker::noop())).is_ready(),
                is_over
            );
        }
    }
}
