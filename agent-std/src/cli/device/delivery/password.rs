//! A new password for the same Wi-Fi network. A router has one password at a time, so no board could follow a canary: all must
//! get it first, and none may roll back because another one has failed.

use std::collections::{BTreeMap, BTreeSet};

use agent_rollout::Most;

use super::air::Air;
use crate::cli::{
    ask,
    context::Context,
    device::{
        error::Error,
        names,
        ota::{configure::Options, fleet},
        record::{
            change::Change,
            values::{PASSWORD, WIFI},
        },
    },
    health::Snapshot,
};

impl Air<'_> {
    /// Puts all boards into one group if only their password changes, and says what the user must do at the router.
    pub(super) fn prepare_for_password(
        &self,
        context: &mut Context<'_>,
        changes: &[Change],
        left_out: &BTreeMap<String, String>,
        options: &mut Options,
    ) -> Result<(), Error> {
        let Some(first) = changes.iter().find(|change| changes_only_password(change)) else { return Ok(()) };
        if self.is_fleet && first.planned.wifi_password.is_empty() && self.edit.wifi.is_none() {
            return Err("The Wi-Fi password is empty. If the network is open, also name it with -wifi".into());
        }
        let risks = [self.stranded(context, changes, left_out)?, several_networks(changes)];
        for risk in risks.iter().flatten() {
            context.complain(&format!("Warning: {risk}"));
        }
        let must_ask = risks.iter().any(Option::is_some) && context.terminal.can_ask && !options.is_dry;
        if must_ask && !ask::confirm(context, "Send the password anyway?")? {
            return Err("Nothing was sent".into());
        }

        let who = match changes {
            [one] => format!("{} leaves", one.planned.name),
            _ if self.has_groups => {
                context.complain(
                    "Warning: boards get the password in groups, so the router must accept the old and the new one until this \
                     command ends",
                );
                return Ok(());
            }
            all => {
                let limits = &mut options.plan.limits;
                limits.canary = all.len();
                limits.most = Most::Boards(all.len());
                limits.tolerate = all.len();
                context.say("A router has only one password, so all boards get it at once, without a canary");
                "these boards leave".to_owned()
            }
        };
        if !options.is_dry {
            context.say(&format!(
                "If the router still has the old password: wait until {who} its list of clients, which usually takes seconds. \
                 Then change the password there at once, while this command waits. If it fails or is interrupted, a board that \
                 has not kept the new password only returns when the router has the old one again"
            ));
        }
        Ok(())
    }

    /// Names the boards that the new password at the router would lock out.
    fn stranded(
        &self,
        context: &mut Context<'_>,
        changes: &[Change],
        left_out: &BTreeMap<String, String>,
    ) -> Result<Option<String>, Error> {
        let snapshot =
            Snapshot::read(context, &self.access.client, None).map_err(Error::request("reading", "the catalog"))?;
        let present = snapshot.nodes.iter().filter(|node| fleet::board(node, &[]).is_member);
        let present: BTreeSet<&str> = present.map(|node| node.node.as_str()).collect();
        let absent = changes.iter().map(|change| &change.planned.name).filter(|name| !present.contains(name.as_str()));
        let stranded: Vec<String> = absent.chain(left_out.keys()).cloned().collect();
        Ok((!stranded.is_empty()).then(|| {
            format!(
                "these boards do not answer or are left out, so they need the cable once the router has the new password: {}",
                names::some(&stranded)
            )
        }))
    }
}

fn changes_only_password(change: &Change) -> bool {
    let names = change.planned.values().differences(&change.before.values());
    names.iter().any(|name| name == PASSWORD) && names.iter().all(|name| name != WIFI)
}

/// Names the networks, if the boards are in several.
fn several_networks(changes: &[Change]) -> Option<String> {
    let mut networks: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for Change { planned, .. } in changes.iter().filter(|change| changes_only_password(change)) {
        networks.entry(planned.values().get(WIFI).to_owned()).or_default().push(planned.name.clone());
    }
    let parts: Vec<String> =
        networks.iter().map(|(wifi, boards)| format!("{wifi:?} ({})", names::some(boards))).collect();
    (parts.len() > 1).then(|| format!("the password goes to boards in several networks: {}", parts.join(", ")))
}
