//! A remote board as the servers and the commands see it. Firmware in an emulator would need a minute for each step.

use agent_core::wire::{channel::Keys, crypt::Key};
use agent_embedded::{
    provision::{MoreSettings, Settings},
    report::Reset,
    update::{KeyId, MAX_ORDER, Metadata, Order, Protection, Refusal, SettingsOrder, Status},
};
use agent_tests::{
    Result,
    channel::{self, Channel, HEARTBEAT},
    cluster::Cluster,
};
use serde_json::json;

#[derive(Clone)]
pub struct Hardware {
    id: String,
    /// The settings in its flash. They are empty until it is flashed.
    pub image: Vec<u8>,
    /// The settings that it tries, until they are confirmed or it loses its power.
    pub trial: Option<Vec<u8>>,
    /// Whether it rolls back all settings that it tries.
    pub rejects: bool,
    /// The Wi-Fi passwords of all images that it has tried over the air.
    pub tried: Vec<String>,
    /// The Wi-Fi network that it reports. `None`: its firmware uses only the first one.
    pub wifi: Option<&'static str>,
    /// The release that it has kept.
    pub release: u32,
    /// The everyday key of its settings, and the one that a release has put in its place.
    rotation: Option<([u8; 32], [u8; 32])>,
    metadata: Metadata,
    starts: usize,
}

impl Hardware {
    /// Each `serial` number has its own node ID.
    pub fn new(serial: usize) -> Self {
        let mut metadata = Metadata::default();
        metadata.settings_format = Some(8);
        metadata.protection = Some(Protection::Remote);
        metadata.reset = Some(Reset::Software);
        Hardware {
            id: format!("00000000-0000-4000-8000-{serial:012x}"),
            image: Vec::new(),
            trial: None,
            rejects: false,
            tried: Vec::new(),
            wifi: None,
            release: 0,
            rotation: None,
            metadata,
            starts: 0,
        }
    }

    /// Sets the newest format of settings that the firmware in both slots reads.
    pub fn set_format(&mut self, format: u8) {
        self.metadata.settings_format = Some(format);
    }

    pub fn settings(&self) -> Settings<'_> {
        Settings::decode(self.trial.as_ref().unwrap_or(&self.image)).unwrap()
    }

    /// Returns the key that signs its updates.
    pub fn key(&self) -> Option<[u8; 32]> {
        let own = *MoreSettings::decode(&self.image).unwrap().update_keys.first()?;
        Some(self.rotation.filter(|(old, _)| *old == own).map_or(own, |(_, next)| next))
    }

    /// Starts with the settings in its flash.
    pub fn power_on(&mut self, cluster: &Cluster) -> Result<()> {
        self.trial = None;
        self.metadata.release = self.release;
        self.metadata.status = Status::Idle;
        self.register(cluster)
    }

    /// Carries out the order that the cluster has for it, if that is new.
    pub fn obey(&mut self, cluster: &Cluster) -> Result<()> {
        let Settings { node_name, token, .. } = self.settings();
        let path = format!("/v1/kv/lictor/updates/{node_name}?raw");
        let order = cluster.servers[0].http.send("GET", &path, token, "")?.body_mut().read_to_vec()?;
        let key = Key::new(&Keys::of(token).settings_key()).unwrap();
        match SettingsOrder::read(&order) {
            Some(SettingsOrder::Try(parcel)) if Some(parcel.attempt) > self.metadata.attempt => {
                let mut image = [0; MAX_ORDER];
                self.trial = parcel.open(&[key], &mut image).map(|len| image[..len].to_vec());
                self.metadata.attempt = Some(parcel.attempt);
                self.metadata.status = match self.trial {
                    Some(_) => Status::SettingsTrial,
                    None => Status::SettingsRefused(Refusal::OtherGossipKey),
                };
                if self.trial.is_some() {
                    let password = self.settings().wifi.password.to_owned();
                    self.tried.push(password);
                }
                if self.rejects && self.trial.take().is_some() {
                    self.metadata.status = Status::SettingsRolledBack;
                }
            }
            Some(SettingsOrder::Keep(attempt)) if self.trial.is_some() => {
                self.image = self.trial.take().unwrap();
                self.metadata.settings_attempt = Some(attempt);
                self.metadata.status = Status::Idle;
            }
            None if Order::read(&order).is_some_and(|order| self.follow(order)) => {}
            _ => return Ok(()),
        }
        self.register(cluster)
    }

    /// Tries a release, or keeps it. Returns whether the order was new.
    fn follow(&mut self, Order { keep, attempt, ticket }: Order<'_>) -> bool {
        let number = ticket.release();
        if keep && self.metadata.status == Status::Trial(number) {
            let own = MoreSettings::decode(&self.image).unwrap().update_keys[0];
            self.rotation = ticket.next_key().map(|next| (own, *next)).or(self.rotation);
            self.release = number;
            self.metadata.status = Status::Idle;
        } else if keep || Some(attempt) <= self.metadata.attempt {
            return false;
        } else if self.key().is_some_and(|key| ticket.is_signed_by(&key)) {
            self.metadata.release = number;
            self.metadata.status = Status::Trial(number);
        } else {
            self.metadata.status = Status::Refused(number, Refusal::NotSigned);
        }
        self.metadata.attempt = Some(attempt);
        true
    }

    fn register(&mut self, cluster: &Cluster) -> Result<()> {
        self.starts += 1;
        self.metadata.everyday_key = self.key().as_ref().and_then(KeyId::of);
        let Settings { node_name, token, .. } = self.settings();
        let mut channel = Channel::open(cluster.server().rpc(), token)?;
        channel.call(HEARTBEAT, &channel::heartbeat(node_name, &self.id, [192, 168, 1, 10].into(), 900))??;
        let mut meta = json!({"board": "pico-w", "lictor-start": format!("{} requested", self.starts)});
        for (key, value) in self.metadata.all_pairs().iter() {
            meta[key] = value.to_string().into();
        }
        if let Some(wifi) = self.wifi {
            meta["lictor-wifi"] = wifi.into();
        }
        for (key, value) in self.settings().node_meta() {
            meta[key] = value.into();
        }
        let node = json!({
            "Node": node_name, "ID": self.id, "Address": "192.168.1.10", "NodeMeta": meta, "Token": token,
            "Service": {"Service": "thermo"},
        });
        channel.call("Catalog.Register", &node)??;
        Ok(())
    }
}
