//! Entries of the kind `service-intentions`, in which Consul since 1.9 has all intentions for one destination. They are
//! not stored here: servers convert them to and from [`Intention`]s.

use std::{collections::BTreeSet, num::NonZeroU32};

use serde_json::{Value, json};

use super::{ConfigEntry, SERVICE_INTENTIONS, list, text};
use crate::{
    model::{ALLOW, DENY, Intention, Map, SOURCE_TYPE, is_empty_value},
    name_case::fold,
    spiffe::NAMESPACE,
};

/// Whether a namespace or partition is the only one that exists here.
fn is_default(tenant: &Value) -> bool {
    ["", NAMESPACE].contains(&text(tenant))
}

/// An intention of an entry in an archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Converted {
    /// It means the same here.
    Same(Intention),
    /// It depends on this field, which is not supported. So it denies all calls here.
    Denied(Intention, &'static str),
    /// It is about callers that cannot exist here, because of this field.
    LeftOut(Intention, &'static str),
}

impl ConfigEntry {
    /// Refuses what an intention cannot express here.
    pub(super) fn check_intentions(&self) -> Result<(), String> {
        const ENVOY: &str = "rules for HTTP need Envoy, which lictor does not configure. Use Action";
        const TENANTS: &str = "lictor has no namespaces, partitions and cluster peering";
        let refuse = |path: &str, field: &str, why: &str| Err(format!("{path}{field} is not supported: {why}"));
        if let Some(field) = ["Namespace", "Partition"].into_iter().find(|field| !is_default(self.get(field))) {
            return refuse("", field, TENANTS);
        }
        if self.needs_jwt() {
            return refuse("", "JWT", "lictor's proxy does not look at requests");
        }
        let mut names = BTreeSet::new();
        for (number, source) in list(self.get("Sources")).iter().enumerate() {
            let (path, has) = (format!("Sources[{number}]."), |field: &&str| !source[*field].is_null());
            let tenant = ["Namespace", "Partition"].into_iter().find(|field| !is_default(&source[*field]));
            if let Some(field) = tenant.or(["Peer", "SamenessGroup"].into_iter().find(has)) {
                return refuse(&path, field, TENANTS);
            }
            if has(&"Permissions") {
                return refuse(&path, "Permissions", ENVOY);
            }
            if let Some(field) = ["LegacyID", "LegacyCreateTime", "LegacyUpdateTime"].into_iter().find(has) {
                return Err(format!("{path}{field} must be omitted"));
            }
            if has(&"LegacyMeta") && self.get("Meta").as_object().is_some_and(|meta| !meta.is_empty()) {
                return Err(format!("{path}LegacyMeta cannot be combined with Meta: an intention has only one"));
            }
            let name = text(&source["Name"]);
            if name.is_empty() {
                return Err(format!("{path}Name is required"));
            }
            if ![ALLOW, DENY].contains(&text(&source["Action"])) {
                return Err(format!("{path}Action must be set to 'allow' or 'deny'"));
            }
            if !names.insert(fold(name)) {
                return Err(format!("Sources[{number}] defines {name:?} more than once"));
            }
        }
        if names.is_empty() { Err("At least one source is required".to_owned()) } else { Ok(()) }
    }

    fn needs_jwt(&self) -> bool {
        !is_empty_value("JWT", self.get("JWT"))
    }

    /// Returns an intention for each source. None of them allows more than the entry does. Only those that Consul has
    /// migrated have an ID.
    pub fn intentions(&self) -> impl Iterator<Item = Converted> {
        list(self.get("Sources")).iter().zip(1..).map(|(source, position)| {
            let or = |value: &Value, default: &str| value.as_str().unwrap_or(default).to_owned();
            let meta = Some(&source["LegacyMeta"]).filter(|own| !own.is_null()).unwrap_or(self.get("Meta"));
            let meta = meta.as_object().into_iter().flatten().map(|(key, value)| (key.clone(), or(value, "")));
            let has = |field: &str| !source[field].is_null();
            let is_allowed = source["Action"] == ALLOW && !has("Permissions");
            let intention = |action: &str| Intention {
                id: or(&source["LegacyID"], ""),
                description: or(&source["Description"], ""),
                source_ns: or(&source["Namespace"], NAMESPACE),
                source_name: or(&source["Name"], ""),
                destination_ns: or(self.get("Namespace"), NAMESPACE),
                destination_name: self.name().to_owned(),
                source_type: or(&source["Type"], SOURCE_TYPE),
                action: action.to_owned(),
                meta: Some(meta.collect()),
                position: NonZeroU32::new(position),
                create_index: self.create_index(),
                modify_index: self.modify_index(),
                ..Intention::default()
            };
            let own = if is_allowed { ALLOW } else { DENY };
            match () {
                () if !is_default(self.get("Partition")) || !is_default(&source["Partition"]) => {
                    Converted::LeftOut(intention(own), "Partition")
                }
                () if has("Peer") => Converted::LeftOut(intention(own), "Peer"),
                // Such a group may contain this cluster, so its denials stay.
                () if has("SamenessGroup") && is_allowed => Converted::LeftOut(intention(own), "SamenessGroup"),
                () if has("Permissions") => Converted::Denied(intention(DENY), "Permissions"),
                () if is_allowed && self.needs_jwt() => Converted::Denied(intention(DENY), "JWT"),
                () => Converted::Same(intention(own)),
            }
        })
    }

    /// Returns the entry for the intentions of one destination, or `None` if there are none. Their metadata is that of
    /// the entry if it is the same for all of them.
    pub fn of_intentions(all: &[&Intention]) -> Option<Self> {
        let first = all.first()?;
        let meta = |intention: &Intention| intention.meta.clone().filter(|meta: &Map<_>| !meta.is_empty());
        let is_common = all.iter().all(|intention| meta(intention) == meta(first));
        let source = |intention: &&Intention| {
            json!({
                "Name": intention.source_name, "Action": intention.action, "Precedence": intention.precedence,
                "Type": intention.source_type, "Description": intention.description,
                "Namespace": Some(&intention.source_ns).filter(|namespace| *namespace != NAMESPACE),
                "LegacyMeta": meta(intention).filter(|_| !is_common),
            })
        };
        let entry = json!({
            "Kind": SERVICE_INTENTIONS, "Name": first.destination_name, "Meta": meta(first).filter(|_| is_common),
            "Sources": all.iter().map(source).collect::<Vec<_>>(),
            "CreateIndex": all.iter().map(|intention| intention.create_index).min(),
            "ModifyIndex": all.iter().map(|intention| intention.modify_index).max(),
        });
        ConfigEntry::from_peer(entry).ok()
    }
}
