//! The names that functions had in 0.1. They keep working, without a warning.

use core::pin::Pin;

use agent_core::{agent::Agent, checks::Health};

use crate::{Answering, Limits, Link, Listen, Liveness, NetworkEvent, Probes, StatusLed};

impl<'m> Link<'m> {
    /// The old name of [`Link::with_agent`].
    pub fn look<R>(&self, f: impl FnOnce(&Agent<'m>) -> R) -> R {
        self.with_agent(f)
    }
}

impl<'a> Probes<'a> {
    /// The old name of [`Probes::on_event`].
    pub fn tell(self, listener: &'a dyn Listen) -> Self {
        self.on_event(listener)
    }

    /// The old name of [`Probes::on_network_event`].
    pub fn network(self, handler: fn(NetworkEvent)) -> Self {
        self.on_network_event(handler)
    }

    /// The old name of [`Probes::on_query`].
    pub fn answer(self, answering: Answering<'a>) -> Self {
        self.on_query(answering)
    }
}

impl Limits {
    /// The old name of [`Limits::evaluate`].
    pub fn judge(&self, before: Health, number: i32) -> Health {
        self.evaluate(before, number)
    }
}

impl Liveness {
    /// The old name of [`Liveness::for_wifi`].
    pub const fn of_radio() -> Self {
        Self::for_wifi()
    }

    /// The old name of [`Liveness::is_alive`].
    pub fn beats(&mut self, lictor: &Link<'_>, has_link: bool) -> bool {
        self.is_alive(lictor, has_link)
    }

    /// The old name of [`Liveness::needs_network_reset`].
    pub fn is_deaf(&mut self, lictor: &Link<'_>) -> bool {
        self.needs_network_reset(lictor)
    }
}

impl StatusLed {
    /// The old name of [`StatusLed::update`].
    pub fn look(&self, lictor: &Link<'_>, has_address: bool) -> bool {
        self.update(lictor, has_address)
    }
}

impl<W: crate::Watchdog> crate::Guard<W> {
    /// The old name of [`Self::for_wifi`].
    pub fn of_radio(watchdog: W) -> Self {
        Self::for_wifi(watchdog)
    }
}

/// The old form of [`init_in_place`](crate::init_in_place).
#[inline(never)]
pub fn settle<F>(mut place: Pin<&mut Option<F>>, make: impl FnOnce() -> F) {
    place.set(Some(make()));
}
