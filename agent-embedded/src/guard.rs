//! Watches over a board: feeds its watchdog, recovers its network chip, and reports why it has started.

use agent_core::{
    agent::Command,
    checks::Health,
    local::CheckDef,
    time::{Duration, Instant},
    wire::rpc::Text,
};
use embassy_futures::{
    select::{Either, select},
    yield_now,
};
use embassy_net::Stack;
use embassy_time::{Timer, with_timeout};

use crate::{
    Link, Liveness,
    clock::now,
    crash,
    fmt::log,
    report::{self, Report, Reset, Sparing},
    update::Panic,
    wifi,
};

/// Time between two feedings, in seconds.
const INTERVAL_SECS: u64 = 2;
/// An agent that defers outputs for so long has `low_bandwidth`.
const METERED_DEFERRAL: Duration = Duration::from_secs(3600);
const CHECK: CheckDef<'static> = CheckDef::ttl(report::CHECK, Duration::from_secs(30));

/// A hardware watchdog that runs, with a timeout of at least 5 s.
pub trait Watchdog {
    /// Begins its timeout anew.
    fn feed(&mut self);
}

/// Feeds a [`Watchdog`] while the board works, as its [`Liveness`] says.
///
/// ```no_run
/// use agent_embedded::{Guard, Handle, Watchdog, report::Reset};
///
/// # async fn example(watchdog: impl Watchdog, lictor: Handle, stack: embassy_net::Stack<'static>) {
/// let mut guard = Guard::new(watchdog);
/// guard.feed_during(stack.wait_config_up()).await;
/// // Start the agent.
/// guard.run(lictor, stack, Reset::PowerOn, None, async || { /* reinitialize the network chip */ }).await
/// # }
/// ```
pub struct Guard<W> {
    watchdog: W,
    liveness: Liveness,
}

impl<W: Watchdog> Guard<W> {
    /// For a board with a cable.
    pub fn new(watchdog: W) -> Self {
        Guard { watchdog, liveness: Liveness::default() }
    }

    /// For a board with Wi-Fi: see [`Liveness::for_wifi`].
    pub fn for_wifi(watchdog: W) -> Self {
        Guard { watchdog, liveness: Liveness::for_wifi() }
    }

    /// Runs `future`, and feeds the watchdog meanwhile. Use it for long waits before the agent runs.
    pub async fn feed_during<R>(&mut self, future: impl Future<Output = R>) -> R {
        let feeding = async {
            loop {
                self.feed().await;
            }
        };
        match select(future, feeding).await {
            Either::First(result) | Either::Second(result) => result,
        }
    }

    /// Like [`Guard::feed_during`], for the wait for the first address on Wi-Fi. After [`wifi::address_timeout`], it lets the
    /// watchdog reset the board, in case the radio hangs. `reset` is the cause of this start.
    pub async fn wait_for_wifi<R>(&mut self, reset: Reset, connect: impl Future<Output = R>) -> R {
        self.feed_for(wifi::address_timeout(reset), connect).await
    }

    async fn feed_for<R>(&mut self, timeout: embassy_time::Duration, future: impl Future<Output = R>) -> R {
        if let Ok(result) = with_timeout(timeout, self.feed_during(future)).await {
            return result;
        }
        log!(error, "no address from the Wi-Fi network: restarting");
        crash::expect_watchdog_reset();
        core::future::pending().await
    }

    /// Feeds the watchdog while the agent and the network work, and then lets it reset the board.
    ///
    /// It reports the uptime, the [vitals](crate::vitals), `reset` and the `panic` before it in the TTL check [`report::CHECK`],
    /// which it registers unless the firmware has done so. The [reason of the start](Link::set_start_reason), such as
    /// `requested`, replaces `reset`.
    ///
    /// It calls `restart_network` when the network chip [seems to hang](Liveness::needs_network_reset). That must return
    /// before the watchdog's timeout.
    pub async fn run(
        mut self,
        lictor: &Link<'_>,
        stack: Stack<'_>,
        reset: Reset,
        panic: Option<Panic>,
        mut restart_network: impl AsyncFnMut(),
    ) -> ! {
        // Let the task for updates set the reason first: a corrected output would take minutes to reach the catalog.
        yield_now().await;
        let mut sparing = Sparing::default();
        if !report(lictor, reset, panic, &mut sparing) && lictor.command(Command::RegisterCheck(&CHECK)).is_err() {
            log!(error, "the agent has no room for the check {}", CHECK.id);
            lictor.mark_incomplete();
        }
        while self.liveness.is_alive(lictor, stack.is_link_up()) {
            report(lictor, reset, panic, &mut sparing);
            if self.liveness.needs_network_reset(lictor) {
                log!(warn, "nothing arrives: starting the network chip again");
                restart_network().await;
            }
            self.feed().await;
        }
        log!(error, "the agent or the network has stopped: starting again");
        crash::expect_watchdog_reset();
        core::future::pending().await
    }

    async fn feed(&mut self) {
        #[cfg(feature = "update")]
        crate::update::end_overdue_trial();
        self.watchdog.feed();
        Timer::after_secs(INTERVAL_SECS).await;
    }
}

/// Updates the board's check. Returns whether there is one.
fn report(lictor: &Link<'_>, reset: Reset, panic: Option<Panic>, sparing: &mut Sparing) -> bool {
    let writes = cfg!(feature = "persist").then(|| lictor.counters().kept);
    let report = Report { reset, uptime: now().saturating_since(Instant::ZERO), writes, rssi: None, hour: None };
    let output = match panic {
        Some(panic) => {
            let mut reason = Text::<34>::new("panic ");
            reason.push(panic.text().as_str().as_bytes());
            report.with_vitals(reason.as_str())
        }
        None => lictor.with_agent(|agent| report.with_vitals(agent.start_reason())),
    };
    let output = lictor.with_agent(|agent| match agent.local().check(CHECK.id) {
        Some(check) if agent.local().update_interval() >= METERED_DEFERRAL => {
            sparing.choose(now(), check.output(), output)
        }
        _ => output,
    });
    lictor.report(CHECK.id, Health::Passing, output.as_str()).is_ok()
}

#[cfg(test)]
mod tests {
    use core::future::pending;

    use embassy_futures::block_on;
    use embassy_time::Duration;

    use super::*;

    impl Watchdog for u32 {
        fn feed(&mut self) {
            *self += 1;
        }
    }

    #[test]
    fn a_radio_that_never_connects_starves_the_watchdog() {
        let mut guard = Guard::for_wifi(0);
        assert_eq!(block_on(guard.wait_for_wifi(Reset::PowerOn, async { 7 })), 7);
        let wait = guard.feed_for(Duration::MIN, pending::<()>());
        assert!(block_on(with_timeout(Duration::from_millis(1100 * INTERVAL_SECS), wait)).is_err());
        assert_eq!(guard.watchdog, 1);
    }
}
