//! `lictor_start`: makes an agent in the memory that the firmware lends.
//!
//! Most functions here are not inlined, so that their large stack frames do not add up.

use core::{mem::MaybeUninit, net::Ipv4Addr};

use agent_core::{
    agent::{Agent, ChannelMode, ChannelSlot, Command, CommandError},
    checks::Health,
    config::{Config as AgentConfig, ConfigError},
    local::CheckDef,
    time::{Duration, Instant},
};
use agent_embedded::{
    identity::{Identity, SavedState},
    provision::{Ports, Settings},
    registration::register_all,
    report,
};

use crate::{
    arguments::{self, RESERVED},
    board_check::BoardCheck,
    config::{Config, Plan},
    control, crash,
    driver::{BOARD_KEY, Poller, Sockets},
    error::{Error, Result},
    logging,
    memory::{self, Block, Lent},
    names::Names,
    port::{self, Address, Clock, Socket},
    recovery::Network,
    shared::Shared,
    store::Store,
};

/// The check in which the library reports why the board has started, and its uptime. It must not make the node's
/// services unhealthy until its first run.
const BOARD_CHECK: CheckDef<'static> =
    CheckDef { status: Health::Passing, ..CheckDef::host(report::CHECK, BOARD_KEY, Duration::from_secs(10)) };

/// The lock must not be held.
///
/// # Safety
/// The pointers in `config` are as `lictor.h` says.
pub unsafe fn start(config: &Config, memory: &'static mut [MaybeUninit<u8>]) -> Result<&'static mut Shared> {
    let mut key = [0; 32];
    // SAFETY: the caller's promise.
    let plan = unsafe { config.read(&mut key) };
    let plan = plan.as_ref().map_err(|error| *error)?;
    let mut lent = Lent::new(memory, plan)?;
    let fixed_address = plan.bind.or(plan.settings.advertise.map(|(ip, _)| ip.into()));
    // Firmware calls again until the network is up, so this is not logged.
    let Some(own) = fixed_address.or_else(port::address) else {
        Network::lock(Network::wait_for_address);
        #[cfg(feature = "ota")]
        crate::ota::wait_for_address();
        return Err(Error::Again);
    };

    let Block { fixed, configuration, agent, channels, store, driver } = lent.block();
    let store = make_store(store, plan);
    let saved = store.load(plan.saved);
    let config = configure(configuration, plan, own, &saved, &mut lent)?;
    // Peers can observe parts of the seed, so the channel needs bytes of its own.
    let entropy = port::entropy().zip(port::entropy()).filter(|(seed, secret)| seed != secret);
    let (seed, secret) =
        entropy.ok_or_else(|| Error::System.log(&["lictor_port_random fails, or repeats its bytes"]))?;
    let regions = lent.regions(fixed, plan);
    let agent = match plan.settings.ports.heartbeat_secs() {
        Some(secs) => Agent::new_remote_in(agent, config, regions, seed, Instant::ZERO, secs),
        None => Agent::new_in(agent, config, regions, seed, Instant::ZERO),
    };
    let agent = agent.map_err(|why| {
        Error::Invalid.log(&[match why {
            ConfigError::Region(_) => "token, name, board and firmware are too long for a call to a server",
            ConfigError::Setting(what) => what,
            _ => "the name, the keys or the address cannot work",
        }])
    })?;
    let sockets = match agent.is_remote() {
        true => None,
        false => Some(open_sockets(plan.bind.unwrap_or(Ipv4Addr::UNSPECIFIED), plan.settings.ports)?),
    };
    plan.warn();
    Network::lock(|network| network.resume(agent, &saved));
    use_channel(agent, channels, &secret, plan.require_channel);
    register(agent, &plan.settings);
    add_meta(agent, config.meta, &plan.settings, &mut lent);
    if plan.save.is_some() {
        agent.hold_keys();
    }
    #[cfg(feature = "ota")]
    crate::ota::attach(agent);
    Ok(make_driver(driver, agent, store, sockets, fixed_address.is_none().then_some(own), plan, &mut lent))
}

#[inline(never)]
fn make_store(place: &'static mut MaybeUninit<Store>, plan: &Plan<'_>) -> &'static mut Store {
    place.write(Store::new(&plan.settings, plan.save))
}

/// Creates the agent's configuration, and everything that it borrows.
#[inline(never)]
fn configure(
    places: &'static mut memory::Configuration,
    plan: &Plan<'_>,
    own: Ipv4Addr,
    saved: &SavedState,
    lent: &mut Lent,
) -> Result<&'static AgentConfig<'static>> {
    let settings = places.settings.write(copy(&plan.settings, lent));
    let identity = Identity::new(settings, plan.mac, own).map_err(|why| Error::Invalid.log(&[why.as_str()]))?;
    let identity = places.identity.write(identity);
    identity.resume(saved);
    let identity: &'static Identity<'static> = identity;
    let (tags, seeds) = (places.tags.write(identity.tags()), places.seeds.write(identity.seeds()));
    let config = places.config.write(identity.config(tags, seeds));
    let meta =
        places.meta.write([(report::BOARD, lent.text(plan.board)), (report::FIRMWARE, lent.text(plan.firmware))]);
    config.meta = if plan.firmware.is_empty() { &meta[..1] } else { meta };
    Ok(config)
}

/// Adds the node metadata of the settings to the firmware's `own`. In the configuration, it would take room from the records
/// of services and checks.
#[inline(never)]
fn add_meta(
    agent: &mut Agent<'static>,
    own: &[(&'static str, &'static str)],
    settings: &Settings<'_>,
    lent: &mut Lent,
) {
    let count = settings.node_meta().count();
    if count > 0 {
        let all = lent.table(own.len() + count, || ("", ""));
        let given = settings.node_meta().map(|(key, value)| (&*lent.text(key), &*lent.text(value)));
        all.iter_mut().zip(given.chain(own.iter().copied())).for_each(|(place, pair)| *place = pair);
        agent.set_meta(Instant::ZERO, all);
    }
}

/// Copies those settings that a running agent needs. [`Lent::new`] counts the same texts.
fn copy(given: &Settings<'_>, lent: &mut Lent) -> Settings<'static> {
    // Agents write the name of their datacenter in lower case, and refuse members with another one.
    let datacenter = lent.text(given.datacenter);
    datacenter.make_ascii_lowercase();
    Settings {
        node_name: lent.text(given.node_name),
        node_id: lent.text(given.node_id),
        datacenter,
        advertise: given.advertise,
        seeds: given.seeds.iter().map(|seed| &*lent.text(seed)).collect(),
        keys: given.keys.iter().map(|key| &*lent.copy(key)).collect(),
        token: lent.text(given.token),
        serf_only: given.serf_only,
        ports: given.ports,
        low_bandwidth: given.low_bandwidth,
        ..Settings::default()
    }
}

fn open_sockets(ip: Ipv4Addr, ports: Ports) -> Result<Sockets> {
    let open = |how: fn(Address) -> Option<Socket>, port: u16| {
        how(Address { ip: ip.octets(), port }).ok_or_else(|| {
            let why = ": it is in use, the device does not have the address, or there is no free socket";
            Error::System.log(&["cannot listen on port ", logging::number(port.into()).as_str(), why])
        })
    };
    Ok(Sockets {
        gossip: open(Socket::bind, ports.gossip)?,
        dns: open(Socket::bind, ports.dns)?,
        listener: open(Socket::listen, ports.gossip)?,
    })
}

#[inline(never)]
fn use_channel(
    agent: &mut Agent<'static>,
    slots: &'static mut MaybeUninit<[ChannelSlot; 2]>,
    entropy: &[u8; 32],
    is_required: bool,
) {
    agent.use_channel(Instant::ZERO, slots.write([ChannelSlot::EMPTY; 2]));
    agent.set_channel_mode(Instant::ZERO, if is_required { ChannelMode::Required } else { ChannelMode::Preferred });
    agent.add_entropy(Instant::ZERO, entropy);
}

/// Registers the library's own check, and the services and checks of the page. A refusal does not affect the others.
#[inline(never)]
fn register(agent: &mut Agent<'_>, settings: &Settings<'_>) {
    agent.publish_sync_problems();
    let mut is_complete = agent.command(Instant::ZERO, Command::RegisterCheck(&BOARD_CHECK)).is_ok();
    agent.run_check_by(Instant::ZERO, BOARD_CHECK.id, Instant::ZERO);
    let refuse = |name: &str, why: &str| {
        logging::error(&["settings: ", name, " was refused: ", why]);
        is_complete = false;
    };
    let command = |command: Command<'_>| {
        let checks = match command {
            Command::Register(service) => {
                arguments::warn_unless_dns_label(service.name);
                service.checks
            }
            Command::RegisterCheck(check) => core::slice::from_ref(check),
            _ => &[],
        };
        if checks.iter().any(|check| check.id == report::CHECK) {
            return Err(CommandError::Invalid(RESERVED));
        }
        agent.command(Instant::ZERO, command)
    };
    register_all(settings.registrations, command, refuse);
    if !is_complete {
        agent.mark_incomplete();
    }
}

/// `address` is that of the network, if the agent follows it.
#[inline(never)]
fn make_driver(
    places: &'static mut memory::Driver,
    agent: &'static mut Agent<'static>,
    store: &'static mut Store,
    sockets: Option<Sockets>,
    address: Option<Ipv4Addr>,
    plan: &Plan<'_>,
    lent: &mut Lent,
) -> &'static mut Shared {
    let poller = places.poller.write(Poller {
        packet: places.packet.write([0; _]),
        streams: places.streams.write([const { None }; _]),
        store,
        // SAFETY: no other agent runs.
        names: unsafe { Names::take() },
        sockets,
        address,
        address_due: if address.is_some() { Instant::ZERO } else { Instant::END },
        lacks_address: false,
        reason: plan.reason,
        board_check: BoardCheck::new(plan.settings.low_bandwidth),
        turn: 0,
        lacks_socket: false,
        has_conflict: false,
    });
    if let Some(ring) = control::ring() {
        agent.use_log_ring(ring);
    }
    crash::report(agent);
    places.shared.write(Shared {
        agent,
        clock: Clock::start(),
        checks: lent.table(plan.checks, || None),
        is_in_check: false,
        watches: Default::default(),
        meta_len: 0,
        restart: None,
        identify: None,
        searches: Default::default(),
        leave: None,
        room: lent.members as u16,
        poller: Some(poller),
    })
}
