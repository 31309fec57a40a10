//! Registers and deregisters services and checks. Input and free memory are checked before anything is written, so that
//! a refused command changes nothing.

use core::slice;

use super::{
    CHECK, CheckDef, CheckType, HTTP, Key, Local, MAX_ID, ServiceDef, Slot, TCP, Url,
    arena::Arena,
    check::{self, Plan, STATE},
    id_key,
    mesh::MeshFields,
    service,
    slot::{alone, flag},
};
use crate::{
    api::CommandError,
    hash::hash,
    rand::Rng,
    time::{Duration, Instant},
    wire::{msgpack::Writer, rpc::Text},
};

/// Ids that belong to servers: their own service, and the check by which the leader says whether a node is alive
/// (rpc.md §8). If we registered them too, we and the leader would overwrite each other forever.
pub(super) const RESERVED: [&str; 2] = ["consul", "serfHealth"];

/// Names of a check.
pub(super) struct Names<'a> {
    pub id: &'a str,
    /// The parts of its name.
    pub name: [&'a str; 3],
    /// Id of its service.
    pub service: &'a str,
}

impl Local<'_> {
    /// Registers or replaces a service and adds or replaces its checks.
    ///
    /// # Errors
    /// `Invalid` says what is wrong with the definition, `Full` which region has no room. Nothing was changed.
    pub fn register(&mut self, now: Instant, rng: &mut Rng, def: &ServiceDef<'_>) -> Result<(), CommandError> {
        self.register_with(now, rng, def, MeshFields::NONE)
    }

    /// Like [`Local::register`], for a service whose record has these fields, too.
    pub(crate) fn register_with(
        &mut self,
        now: Instant,
        rng: &mut Rng,
        def: &ServiceDef<'_>,
        mesh: MeshFields<'_>,
    ) -> Result<(), CommandError> {
        let id = if def.id.is_empty() { def.name } else { def.id };
        if def.name.is_empty() {
            return Err(CommandError::invalid("Missing service name"));
        }
        check_id(&Text::new(id))?;
        if ["0.0.0.0", "::", "[::]"].contains(&def.address) {
            return Err(CommandError::invalid("Invalid service address"));
        }
        if def.tags.len() > 0xffff || def.meta.len() > 64 {
            return Err(CommandError::invalid("too many tags or metadata entries"));
        }
        self.put(now, rng, Some((def, mesh)), id, def.checks, flag::SERVICE_TOKEN)
    }

    /// Registers or replaces a check. A replaced check keeps its state and output.
    ///
    /// # Errors
    /// `Unknown`: no such service. `Invalid`, `Full` as for a service. Nothing was changed.
    pub fn register_check(&mut self, now: Instant, rng: &mut Rng, def: &CheckDef<'_>) -> Result<(), CommandError> {
        self.put(now, rng, None, def.service_id, slice::from_ref(def), flag::SERVICE_TOKEN)
    }

    /// Like [`Local::register_check`], but the check never uses the token of its service.
    ///
    /// # Errors
    /// As [`Local::register_check`].
    pub fn register_separate_check(
        &mut self,
        now: Instant,
        rng: &mut Rng,
        def: &CheckDef<'_>,
    ) -> Result<(), CommandError> {
        self.put(now, rng, None, def.service_id, slice::from_ref(def), 0)
    }

    /// Registers `service`, if there is one, and `checks` of the service `id`, which get these flags.
    fn put(
        &mut self,
        now: Instant,
        rng: &mut Rng,
        service: Option<(&ServiceDef<'_>, MeshFields<'_>)>,
        id: &str,
        checks: &[CheckDef<'_>],
        flags: u16,
    ) -> Result<(), CommandError> {
        let mut owner = match service {
            None if !id.is_empty() => self.find_live(0, id).ok_or(CommandError::Unknown)? + 1,
            _ => 0,
        };
        // The first pass checks that everything is valid and fits, the second one writes it.
        for &writes in &[false, true] {
            let (mut bytes, mut new) = (0, [0; 2]);
            if let Some((def, mesh)) = service {
                let emit = move |w: &mut Writer<'_>| service::emit(w, def, id, mesh);
                let (len, record) = measure(&emit);
                if len - record > self.record_limit {
                    return Err(CommandError::Full("a call's buffer"));
                }
                if writes {
                    let (key, slot) = self.write(0, id, len, &emit).ok_or(CommandError::Full("text"))?;
                    self.link(key, slot);
                    owner = key + 1;
                }
                bytes = Arena::cost(len);
                new[0] = usize::from(self.find_live(0, id).is_none());
            }
            for (nth, def) in checks.iter().enumerate() {
                // Defaults as in Consul (http.md §5 "Defaults").
                let (mut ids, mut name) = match service {
                    Some((service, _)) => (["service:", id], ["Service '", service.name, "' check"]),
                    None => ([def.name, ""], [def.id, "", ""]),
                };
                let mut own = Text::<MAX_ID>::EMPTY;
                if !def.id.is_empty() {
                    ids = [def.id, ""];
                }
                if !def.name.is_empty() {
                    name = [def.name, "", ""];
                }
                ids.iter().for_each(|part| own.push(part.as_bytes()));
                if def.id.is_empty() && checks.len() > 1 {
                    own.push(b":");
                    own.push_number(nth as u64 + 1);
                }
                check_id(&own)?;
                let names = Names { id: own.as_str(), name, service: id };
                bytes += Arena::cost(self.put_check(now, rng, def, &names, writes.then_some((owner, flags)))?);
                new[1] += usize::from(self.find_live(CHECK, names.id).is_none());
            }
            if !self.has_room(0, new[0]) {
                return Err(CommandError::Full("services"));
            }
            if !self.has_room(CHECK, new[1]) {
                return Err(CommandError::Full("checks"));
            }
            if bytes > self.arena.room() && !writes {
                return Err(CommandError::Full("text"));
            }
        }
        self.touched();
        Ok(())
    }

    /// Whether there are slots of `kind` for `new` entries. Those of deleted entries count.
    fn has_room(&self, kind: Key, new: usize) -> bool {
        let never_used = self.slots.capacity(kind) - self.slots.keys(kind).len();
        let Some(last) = new.checked_sub(never_used + 1) else { return true };
        self.slots.all_marked(kind, flag::FREE | flag::DELETED).nth(last).is_some()
    }

    /// Validates a check and returns the bytes that it takes. The check is written only if `owner` is given: the index
    /// of its service plus one, or 0 for a check of the node, and the flags that say how it belongs to the service.
    fn put_check(
        &mut self,
        now: Instant,
        rng: &mut Rng,
        def: &CheckDef<'_>,
        names: &Names<'_>,
        owner: Option<(u16, u16)>,
    ) -> Result<usize, CommandError> {
        let plan = Plan::new(&def.kind);
        if plan.check_type != CheckType::Static && plan.interval == Duration::ZERO {
            return Err(CommandError::invalid(match plan.check_type {
                CheckType::Ttl => "TTL must be > 0 for TTL checks",
                _ => "Interval must be > 0 for Script, HTTP, or TCP checks",
            }));
        }
        if plan.check_type == CheckType::Tcp && !TCP {
            return Err(CommandError::invalid("checks by TCP are not built in"));
        }
        if plan.check_type == CheckType::Http {
            if !HTTP {
                return Err(CommandError::invalid("checks by HTTP are not built in"));
            }
            Url::parse(plan.target).ok_or(CommandError::invalid("the URL of a check must be http:// or https://"))?;
        }
        let emit = |w: &mut Writer<'_>| check::emit(w, def, &plan, names);
        let (output, record) = measure(&emit);
        let limit = usize::from(self.output_limit).min(self.record_limit.saturating_sub(output - record + STATE));
        if limit == 0 {
            return Err(CommandError::Full("a call's buffer"));
        }
        let len = output + limit + STATE + if plan.check_type == CheckType::Http { limit } else { 0 };
        let Some((owner, flags)) = owner else { return Ok(len) };

        let (key, mut slot) = self.write(CHECK, names.id, len, &emit).ok_or(CommandError::Full("text"))?;
        let Some(check) = self.slots.check_mut(usize::from(key & !CHECK)) else { return Ok(len) };
        if check.slot.is_live() {
            let text = check.output_in(self.arena.get(check.slot.at));
            check.output_len = text.floor_char_boundary(limit) as u16;
            let from = (check.slot.at + check.output) as usize;
            self.arena.copy(from..from + usize::from(check.output_len), slot.at as usize + output);
        } else {
            (check.health, check.critical_since, check.output_len) = (def.status, now, 0);
        }
        check.output = output as u32;
        check.limit = limit as u16;
        check.check_type = plan.check_type;
        check.interval = plan.interval;
        check.timeout = plan.timeout;
        check.deregister_s = u32::try_from(def.deregister_critical_after.as_secs()).unwrap_or(u32::MAX);
        (check.good, check.bad, check.hops) = (0, 0, 0);
        check.success_before_passing = def.success_before_passing;
        (check.failures_before_critical, check.failures_before_warning) = (def.failures_before_critical, 0);
        check.generation = check.generation.wrapping_add(1);
        check.seal(self.arena.get_mut(slot.at));
        slot.service = owner;
        slot.flags |= flags;
        if plan.check_type != CheckType::Static {
            slot.flags |= flag::TIMED;
            // Spread the first runs of checks that are registered together.
            check.due = now + if plan.check_type == CheckType::Ttl { plan.interval } else { rng.up_to(plan.interval) };
        }
        self.link(key, slot);
        Ok(len)
    }

    /// Removes a service and its checks.
    ///
    /// # Errors
    /// `Unknown`: no such service.
    pub fn deregister(&mut self, id: &str) -> Result<(), CommandError> {
        self.find_live(0, id).map(|key| self.remove(key)).ok_or(CommandError::Unknown)
    }

    /// Removes a check.
    ///
    /// # Errors
    /// `Unknown`: no such check.
    pub fn deregister_check(&mut self, id: &str) -> Result<(), CommandError> {
        self.find_live(CHECK, id).map(|key| self.remove(key)).ok_or(CommandError::Unknown)
    }

    /// Deletes an entry. The catalog removes a service's checks together with the service, so their slots are freed at
    /// once.
    pub(crate) fn remove(&mut self, key: Key) {
        while let Some(check) = self.slots.check_of(key + 1, None) {
            self.free(check);
        }
        if let Some(slot) = self.slots.get_mut(key) {
            slot.flags = flag::USED | flag::DELETED | (slot.flags & (flag::SEEN | flag::SERVICE_TOKEN));
        }
        self.touched();
    }

    /// Remembers that `id` must be removed from the catalog, because only the catalog has it. If no slot is free,
    /// `spare` holds one such entry, and the next full sync finds the others again.
    pub(super) fn add_stray(&mut self, kind: Key, id: &str) {
        let emit = |w: &mut Writer<'_>| {
            w.text("");
            w.map(1);
            w.text(id_key(kind));
            w.text(id);
            1
        };
        if let Some((key, mut slot)) = self.write(kind, id, measure(&emit).0, &emit) {
            slot.flags |= flag::DELETED | flag::SEEN;
            self.link(key, slot);
        } else if self.spare.is_empty() {
            (self.spare, self.spare_kind) = (Text::new(id), kind);
        } else {
            self.strays_left = true;
        }
    }

    /// Frees the slot of an entry and its block.
    pub(super) fn free(&mut self, key: Key) {
        self.replace(key, Slot::EMPTY);
    }

    /// Gives a slot another entry, and frees the block of the old one.
    fn replace(&mut self, key: Key, new: Slot) {
        if let Some(old) = self.slots.get(key) {
            self.arena.free(old.at);
        }
        self.slots.replace(key, new);
        self.next_due = None;
    }

    /// Notes that something has changed, for the owner and for anti-entropy.
    pub(super) fn touched(&mut self) {
        self.dirty = true;
        self.changed = true;
        self.next_due = None;
    }

    /// Returns the slot of `id`, or else a free one. If there is none, a deleted entry loses its slot; the next full
    /// sync finds that entry again.
    fn vacate(&mut self, kind: Key, id: &str) -> Option<Key> {
        let found = self.find(kind, id).or_else(|| self.slots.marked(kind, flag::FREE));
        let found = found.or_else(|| self.slots.grow(kind));
        if found.is_some() {
            return found;
        }
        let key = self.slots.marked(kind, flag::DELETED)?;
        self.free(key);
        self.strays_left = true;
        Some(key)
    }

    /// Writes a new block of `len` bytes for `id`, and returns its key and its new slot. The table keeps the old slot,
    /// if there is one, until [`Self::link`] replaces it.
    fn write(&mut self, kind: Key, id: &str, len: usize, emit: Emit<'_>) -> Option<(Key, Slot)> {
        let key = self.vacate(kind, id)?;
        let slots = &mut self.slots;
        let at = self.arena.allocate(key, len, &mut |key, at| {
            if let Some(slot) = slots.get_mut(key) {
                slot.at = at;
            }
        })?;
        let record = emit(&mut Writer::new(self.arena.get_mut(at))) as u32;
        Some((key, Slot { at, record, hash: hash(0, id.as_bytes()), flags: flag::USED, service: 0 }))
    }

    /// Replaces an entry's old slot and block with the new ones.
    fn link(&mut self, key: Key, mut slot: Slot) {
        let Some(&old) = self.slots.get(key) else { return };
        // An unchanged entry need not be sent to the catalog again, unless it has another token now.
        let same = old.is_live()
            && (old.flags ^ slot.flags) & flag::SERVICE_TOKEN == 0
            && self.used_bytes(&old) == self.used_bytes(&slot);
        slot.flags |= old.flags & if same { flag::KNOWN } else { flag::SEEN };
        self.revived |= old.flags & flag::DELETED != 0;
        self.replace(key, slot);
    }

    /// The part of a block that is in use, which ends with the record.
    fn used_bytes(&self, slot: &Slot) -> &[u8] {
        let block = self.arena.get(slot.at);
        let record = alone(slot.record_in(block));
        block.get(..slot.record as usize + record.len()).unwrap_or_default()
    }
}

/// Writes a block and returns where its record begins.
type Emit<'e> = &'e dyn Fn(&mut Writer<'_>) -> usize;

/// Length of a block, and where its record begins.
fn measure(emit: Emit<'_>) -> (usize, usize) {
    let mut record = 0;
    (Writer::measure(|w| record = emit(w)), record)
}

fn check_id(id: &Text<MAX_ID>) -> Result<(), CommandError> {
    if id.is_empty() {
        return Err(CommandError::invalid("Missing check name"));
    }
    if !id.is_whole() {
        return Err(CommandError::invalid("id longer than 128 bytes"));
    }
    if RESERVED.contains(&id.as_str()) {
        return Err(CommandError::invalid("this id belongs to the servers"));
    }
    Ok(())
}
