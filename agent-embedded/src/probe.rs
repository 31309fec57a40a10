//! Checks made of closures and pins.
//!
//! A check that the firmware runs is a [`Probe`]. [`Probes`] is a [`Host`] with a list of them. The number in a check's
//! registration ([`CheckDef::host`](agent_core::local::CheckDef::host)) is the index of its probe in that list.
//!
//! ```
//! use agent_embedded::{Limits, Probes, Range, Text};
//! use agent_core::checks::Health;
//!
//! # let (adc, door_is_shut) = (|| Ok::<i32, ()>(2_150), || true);
//! let mut heat = Range::new(adc, Limits { passing: (500, 3_000), warning: (0, 4_000), hysteresis: 100 });
//! let mut door = |output: &mut Text| {
//!     let (health, says) = if door_is_shut() { (Health::Passing, "shut") } else { (Health::Critical, "open") };
//!     let _ = output.push_str(says);
//!     health
//! };
//! let mut probes = [&mut heat as _, &mut door as _];
//! let host = Probes::new(&mut probes);
//! # let _ = host;
//! ```
//!
//! A check that must be awaited, such as a sensor on an asynchronous bus, reports its results instead: see
//! [`report_every`] and `report_level`.

use agent_core::{
    agent::{Event, HostCheck},
    checks::Health,
    wire::rpc,
};
use embassy_time::{Duration, Timer};

use crate::{
    driver::{Answer, Host, NetworkEvent, OUTPUT, Text},
    event_queue::Listen,
    fmt::log,
    link::Link,
};

/// A check that the firmware runs. Any closure `|output: &mut Text| -> Health` is one.
pub trait Probe {
    /// Runs the check, and may write a line about the result. Must not block, because the agent does nothing else in
    /// the meantime.
    fn probe(&mut self, output: &mut Text) -> Health;
}

impl<F: FnMut(&mut Text) -> Health> Probe for F {
    fn probe(&mut self, output: &mut Text) -> Health {
        self(output)
    }
}

/// A digital input that must have a certain level.
#[cfg(feature = "hal")]
pub struct Level<P> {
    pin: P,
    /// The level at which the check passes.
    passing: bool,
}

#[cfg(feature = "hal")]
impl<P: embedded_hal::digital::InputPin> Level<P> {
    /// Passing while the pin is high.
    pub fn high(pin: P) -> Self {
        Level { pin, passing: true }
    }

    /// Passing while the pin is low.
    pub fn low(pin: P) -> Self {
        Level { pin, passing: false }
    }
}

#[cfg(feature = "hal")]
impl<P: embedded_hal::digital::InputPin> Probe for Level<P> {
    fn probe(&mut self, output: &mut Text) -> Health {
        let (health, says) = match self.pin.is_high() {
            Ok(level) => (judge_level(level, self.passing), if level { "high" } else { "low" }),
            Err(_) => (Health::Critical, UNREADABLE),
        };
        // All of these texts fit.
        let _ = output.push_str(says);
        health
    }
}

#[cfg(feature = "hal")]
fn judge_level(level: bool, passing: bool) -> Health {
    if level == passing { Health::Passing } else { Health::Critical }
}

const UNREADABLE: &str = "cannot be read";

/// How a number is judged. All limits have the unit of the number. Both ends of a range belong to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Lowest and highest number that passes.
    pub passing: (i32, i32),
    /// Lowest and highest number that is only a warning; beyond them it is critical.
    pub warning: (i32, i32),
    /// How far inside a range a number must be for the health to improve, so that a number near a limit does not flap.
    /// If this is more than half of a range, the health never improves to that range.
    pub hysteresis: u32,
}

impl Limits {
    /// The health for `number`, if the health was `before` until now.
    pub fn evaluate(&self, before: Health, number: i32) -> Health {
        let within = |(low, high): (i32, i32), health: Health| {
            let margin = if before > health { i64::from(self.hysteresis) } else { 0 };
            let number = i64::from(number);
            i64::from(low) + margin <= number && number <= i64::from(high) - margin
        };
        if within(self.passing, Health::Passing) {
            Health::Passing
        } else if within(self.warning, Health::Warning) {
            Health::Warning
        } else {
            Health::Critical
        }
    }
}

/// A number that must be within limits, e.g. that of an analog-to-digital converter. Its output is the number.
pub struct Range<F> {
    read: F,
    limits: Limits,
    /// `None` before the first reading, for which there is no hysteresis.
    before: Option<Health>,
    /// The unit, if the number counts its tenths.
    tenths_of: Option<&'static str>,
}

impl<E, F: FnMut() -> Result<i32, E>> Range<F> {
    /// Judges what `read` gives by `limits`. A failure to read is critical.
    pub fn new(read: F, limits: Limits) -> Self {
        Range { read, limits, before: None, tenths_of: None }
    }

    /// The same for a number and limits in tenths of `unit`. The output for 215 is then `21.5 °C`.
    pub fn in_tenths(unit: &'static str, read: F, limits: Limits) -> Self {
        Range { tenths_of: Some(unit), ..Range::new(read, limits) }
    }
}

impl<E, F: FnMut() -> Result<i32, E>> Probe for Range<F> {
    fn probe(&mut self, output: &mut Text) -> Health {
        let Ok(number) = (self.read)() else {
            let _ = output.push_str(UNREADABLE);
            return Health::Critical;
        };
        let mut text = rpc::Text::<OUTPUT>::new(if number < 0 { "-" } else { "" });
        let digits = number.unsigned_abs();
        if let Some(unit) = self.tenths_of {
            text.push_number((digits / 10).into());
            text.push(&[b'.', b'0' + (digits % 10) as u8, b' ']);
            text.push(unit.as_bytes());
        } else {
            text.push_number(digits.into());
        }
        // Both texts have the same capacity.
        let _ = output.push_str(text.as_str());
        let health = self.limits.evaluate(self.before.unwrap_or(Health::Passing), number);
        self.before = Some(health);
        health
    }
}

/// Answers members' queries. The arguments are the query's name, its payload and the buffer for the answer. `false`
/// means that there is no answer.
pub type Answering<'a> = &'a mut dyn FnMut(&str, &[u8], &mut Answer) -> bool;

/// The most listeners of [`Probes`].
const LISTENERS: usize = 3;

/// A [`Host`] made of probes.
pub struct Probes<'a> {
    probes: &'a mut [&'a mut dyn Probe],
    listeners: [Option<&'a dyn Listen>; LISTENERS],
    answering: Option<Answering<'a>>,
    network: Option<fn(NetworkEvent)>,
}

impl<'a> Probes<'a> {
    /// The check with the key `n` is run by the probe number `n`, from 0.
    pub fn new(probes: &'a mut [&'a mut dyn Probe]) -> Self {
        Probes { probes, listeners: [None; LISTENERS], answering: None, network: None }
    }

    /// Passes all events to `listener`, e.g. to an [`EventQueue`](crate::EventQueue) for a task of the firmware. Each call
    /// adds a listener.
    ///
    /// # Panics
    /// At the fourth call. A closure can pass events on to any number of listeners.
    #[inline(always)] // so that the check costs no flash
    pub fn on_event(self, listener: &'a dyn Listen) -> Self {
        let [first, second, third] = self.listeners;
        assert!(third.is_none(), "probes have at most three listeners");
        Probes { listeners: [Some(listener), first, second], ..self }
    }

    /// Passes changes in the network to `handler`.
    pub fn on_network_event(self, handler: fn(NetworkEvent)) -> Self {
        Probes { network: Some(handler), ..self }
    }

    /// Lets `answering` answer the queries of members.
    pub fn on_query(self, answering: Answering<'a>) -> Self {
        Probes { answering: Some(answering), ..self }
    }
}

impl Host for Probes<'_> {
    fn check(&mut self, check: HostCheck<'_>, output: &mut Text) -> Health {
        match self.probes.get_mut(check.key as usize) {
            Some(probe) => probe.probe(output),
            None => {
                log!(warn, "check {} has no probe", check.id);
                let _ = output.push_str("this firmware has no probe of that number");
                Health::Critical
            }
        }
    }

    fn event(&mut self, event: &Event<'_>) {
        for listener in self.listeners.iter().flatten() {
            listener.hear(event);
        }
    }

    fn network(&mut self, event: NetworkEvent) {
        if let Some(hear) = self.network {
            hear(event);
        }
    }

    fn answer(&mut self, name: &str, payload: &[u8], answer: &mut Answer) -> bool {
        self.answering.as_mut().is_some_and(|answering| answering(name, payload, answer))
    }
}

/// Runs `probe`, which may wait, and reports the result to the TTL check with the id `check`. Repeats this after a
/// pause of `period`. The TTL must be longer than the period and a run together. If the probe hangs, the check then
/// becomes critical.
///
/// ```no_run
/// use agent_core::checks::Health;
/// use agent_embedded::{Handle, report_every};
/// use embassy_time::Duration;
/// use embedded_hal_async::i2c::I2c;
///
/// async fn sensor(lictor: Handle, mut bus: impl I2c) -> ! {
///     report_every(lictor, "heat", Duration::from_secs(10), async |_| {
///         let mut bytes = [0; 2];
///         match bus.write_read(0x48, &[0], &mut bytes).await {
///             Ok(()) if i16::from_be_bytes(bytes) < 30 * 256 => Health::Passing,
///             Ok(()) => Health::Warning,
///             Err(_) => Health::Critical,
///         }
///     })
///     .await
/// }
/// ```
pub async fn report_every(
    link: &Link<'_>,
    check: &str,
    period: Duration,
    mut probe: impl AsyncFnMut(&mut Text) -> Health,
) -> ! {
    loop {
        let mut output = Text::new();
        let health = probe(&mut output).await;
        report(link, check, health, &output);
        Timer::after(period).await;
    }
}

/// Reports each change of a pin to the TTL check with the id `check`, and repeats the report after each `period`
/// without a change. The check passes while the pin is high, or while it is low if `high` is false.
///
/// A contact bounces: a level counts once it has stayed for 50 ms. There is at most one report a second, because each
/// change is written to the servers' log. While the pin never settles, for example because nothing is connected to it,
/// the check is critical.
#[cfg(feature = "hal")]
pub async fn report_level<P>(link: &Link<'_>, check: &str, period: Duration, mut pin: P, high: bool) -> !
where
    P: embedded_hal::digital::InputPin + embedded_hal_async::digital::Wait,
{
    loop {
        let level = embassy_time::with_timeout(UNSTEADY, settled(&mut pin)).await;
        let (health, says) = match level {
            Ok(Ok(level)) => (judge_level(level, high), if level { "high" } else { "low" }),
            Ok(Err(_)) => (Health::Critical, UNREADABLE),
            Err(_) => (Health::Critical, "it changes all the time"),
        };
        report(link, check, health, says);
        Timer::after(UNSTEADY).await;
        if let Ok(level) = level {
            embassy_futures::select::select(change(&mut pin, level.ok()), Timer::after(period)).await;
        }
    }
}

/// How long a level must stay before it counts.
#[cfg(feature = "hal")]
const BOUNCE: Duration = Duration::from_millis(50);
/// The least time between two reports, and the longest wait for a level that stays.
#[cfg(feature = "hal")]
const UNSTEADY: Duration = Duration::from_secs(1);

/// The level of a pin after it has stopped bouncing.
#[cfg(feature = "hal")]
async fn settled<P>(pin: &mut P) -> Result<bool, P::Error>
where
    P: embedded_hal::digital::InputPin + embedded_hal_async::digital::Wait,
{
    loop {
        let level = pin.is_high()?;
        if embassy_time::with_timeout(BOUNCE, change(pin, Some(level))).await.is_err() {
            return Ok(level);
        }
        // Other tasks must run even if the pin changes faster than it is read.
        Timer::after_millis(1).await;
    }
}

/// Returns when the pin no longer has this level. Waits forever if the level is unknown.
#[cfg(feature = "hal")]
async fn change(pin: &mut impl embedded_hal_async::digital::Wait, level: Option<bool>) {
    // Wait for a level, not for an edge: an edge between reading the pin and waiting would be missed.
    let waited = match level {
        Some(true) => pin.wait_for_low().await,
        Some(false) => pin.wait_for_high().await,
        None => core::future::pending().await,
    };
    if waited.is_err() {
        core::future::pending::<()>().await;
    }
}

fn report(link: &Link<'_>, check: &str, health: Health, output: &str) {
    if link.report(check, health, output).is_err() {
        log!(warn, "no TTL check {} to report on", check);
    }
}

#[cfg(test)]
mod tests {
    use agent_core::{
        agent::{Agent, Command},
        local::CheckDef,
    };
    use embassy_futures::{block_on, select::select, yield_now};
    use embassy_time::with_timeout;

    use super::*;
    use crate::link::tests::idle;

    /// An agent with a TTL check that is reported on.
    fn reported() -> Link<'static> {
        let link = idle(None);
        let check = CheckDef::ttl("c", agent_core::time::Duration::from_secs(60));
        link.command(Command::RegisterCheck(&check)).unwrap();
        link
    }

    /// Waits until the check has this health and output.
    async fn says(link: &Link<'_>, health: Health, output: &str) {
        let is_so = |agent: &Agent<'_>| {
            agent.local().check("c").is_some_and(|check| (check.health(), check.output()) == (health, output))
        };
        let wait = async {
            while !link.with_agent(is_so) {
                yield_now().await;
            }
        };
        assert!(with_timeout(Duration::from_secs(10), wait).await.is_ok(), "it never says {output:?}");
    }

    #[test]
    fn an_asynchronous_probe_reports_periodically() {
        let (link, mut runs) = (reported(), 0);
        let probe = async |output: &mut Text| {
            yield_now().await;
            runs += 1;
            let (health, says) = if runs == 1 { (Health::Warning, "warming up") } else { (Health::Passing, "warm") };
            output.push_str(says).unwrap();
            health
        };
        let test = async {
            says(&link, Health::Warning, "warming up").await;
            says(&link, Health::Passing, "warm").await;
        };
        block_on(select(report_every(&link, "c", Duration::from_millis(1), probe), test));
    }

    #[test]
    fn a_second_listener_is_added() {
        let (first, second) = (crate::EventQueue::<1, 1>::new(), crate::EventQueue::<1, 1>::new());
        Probes::new(&mut []).on_event(&first).on_event(&second).event(&Event::Keys);
        assert!(first.try_next().is_some() && second.try_next().is_some());
    }

    #[test]
    fn hysteresis_applies_only_when_the_health_improves() {
        use Health::{Critical, Passing, Warning};
        let limits = Limits { passing: (10, 30), warning: (0, 40), hysteresis: 2 };
        let way = [
            (30, Passing),
            (31, Warning),
            (30, Warning),
            (29, Warning),
            (28, Passing),
            (41, Critical),
            (40, Critical),
            (38, Warning),
            (40, Warning),
            (41, Critical),
            (20, Passing),
            (-1, Critical),
            (1, Critical),
            (2, Warning),
            (0, Warning),
            (11, Warning),
            (12, Passing),
            (10, Passing),
            (i32::MAX, Critical),
            (i32::MIN, Critical),
        ];
        let mut numbers = way.iter().map(|&(number, _)| Ok::<i32, ()>(number));
        let mut range = Range::new(|| numbers.next().unwrap(), limits);
        for (number, health) in way {
            let mut output = Text::new();
            assert_eq!((range.probe(&mut output), output.as_str()), (health, number.to_string().as_str()));
        }
        // For the first reading there is no hysteresis.
        assert_eq!(Range::new(|| Ok::<i32, ()>(30), limits).probe(&mut Text::new()), Passing);
        assert_eq!(Range::new(|| Err(()), limits).probe(&mut Text::new()), Critical);
    }

    #[test]
    fn a_check_is_run_by_the_probe_with_its_number() {
        let (mut first, mut second) = (|_: &mut Text| Health::Passing, |_: &mut Text| Health::Warning);
        let mut list: [&mut dyn Probe; 2] = [&mut first, &mut second];
        let mut probes = Probes::new(&mut list);
        let mut run = |key| probes.check(HostCheck { id: "c", key }, &mut Text::new());
        assert_eq!(
            [0, 1, 2, u32::MAX].map(&mut run),
            [Health::Passing, Health::Warning, Health::Critical, Health::Critical]
        );
    }

    #[cfg(feature = "hal")]
    mod hal {
        use core::cell::Cell;

        use embedded_hal::digital::{ErrorType, InputPin};
        use embedded_hal_async::digital::Wait;

        use super::*;

        struct Pin<'a>(&'a Cell<Option<bool>>);

        #[derive(Debug)]
        struct Broken;

        impl embedded_hal::digital::Error for Broken {
            fn kind(&self) -> embedded_hal::digital::ErrorKind {
                embedded_hal::digital::ErrorKind::Other
            }
        }

        impl ErrorType for Pin<'_> {
            type Error = Broken;
        }

        impl InputPin for Pin<'_> {
            fn is_high(&mut self) -> Result<bool, Broken> {
                self.0.get().ok_or(Broken)
            }
            fn is_low(&mut self) -> Result<bool, Broken> {
                self.is_high().map(|high| !high)
            }
        }

        impl Pin<'_> {
            async fn wait_for(&mut self, level: bool) -> Result<(), Broken> {
                while self.0.get() != Some(level) {
                    yield_now().await;
                }
                Ok(())
            }
        }

        impl Wait for Pin<'_> {
            async fn wait_for_high(&mut self) -> Result<(), Broken> {
                self.wait_for(true).await
            }
            async fn wait_for_low(&mut self) -> Result<(), Broken> {
                self.wait_for(false).await
            }
            async fn wait_for_rising_edge(&mut self) -> Result<(), Broken> {
                Err(Broken)
            }
            async fn wait_for_falling_edge(&mut self) -> Result<(), Broken> {
                Err(Broken)
            }
            async fn wait_for_any_edge(&mut self) -> Result<(), Broken> {
                Err(Broken)
            }
        }

        #[test]
        fn a_pin_reports_changes_and_repeats_its_level() {
            let (link, level) = (reported(), Cell::new(Some(true)));
            let test = async {
                says(&link, Health::Passing, "high").await;
                level.set(Some(false));
                says(&link, Health::Critical, "low").await;
                level.set(Some(true));
                says(&link, Health::Passing, "high").await;
            };
            let hour = Duration::from_secs(3600);
            block_on(select(report_level(&link, "c", hour, Pin(&level), true), test));
            let test = async {
                says(&link, Health::Critical, "high").await;
                // This is not a change of level, so only the period reports it.
                level.set(None);
                says(&link, Health::Critical, UNREADABLE).await;
            };
            block_on(select(report_level(&link, "c", Duration::from_millis(1), Pin(&level), false), test));
        }

        #[test]
        fn a_bouncing_pin_is_reported_once_it_rests() {
            let (link, level) = (reported(), Cell::new(Some(true)));
            // It changes before every poll. With a timer, it would rest whenever a busy machine pauses this thread.
            let bounce = async {
                loop {
                    yield_now().await;
                    level.set(level.get().map(|high| !high));
                }
            };
            let test = async {
                says(&link, Health::Critical, "it changes all the time").await;
                let never = async { says(&link, Health::Critical, "low").await };
                assert!(with_timeout(Duration::from_secs(3), never).await.is_err(), "it never rests");
            };
            let hour = Duration::from_secs(3600);
            let run = |test| select(select(bounce, report_level(&link, "c", hour, Pin(&level), true)), test);
            block_on(run(test));
            level.set(Some(true));
            let test = says(&link, Health::Passing, "high");
            block_on(select(report_level(&link, "c", hour, Pin(&level), true), test));
        }

        #[test]
        fn a_pin_passes_at_its_configured_level() {
            let level = Cell::new(Some(true));
            let (mut high, mut low) = (Level::high(Pin(&level)), Level::low(Pin(&level)));
            let mut both = || [high.probe(&mut Text::new()), low.probe(&mut Text::new())];
            assert_eq!(both(), [Health::Passing, Health::Critical]);
            level.set(Some(false));
            assert_eq!(both(), [Health::Critical, Health::Passing]);
            level.set(None);
            assert_eq!(both(), [Health::Critical; 2]);
        }
    }

    #[test]
    fn tenths_have_a_point_and_their_unit() {
        let limits = Limits { passing: (-100, 300), warning: (-100, 400), hysteresis: 0 };
        for (number, expected) in [(215, "21.5 °C"), (-3, "-0.3 °C")] {
            let mut output = Text::new();
            let health = Range::in_tenths("°C", || Ok::<_, ()>(number), limits).probe(&mut output);
            assert_eq!((health, output.as_str()), (Health::Passing, expected));
        }
    }
}
