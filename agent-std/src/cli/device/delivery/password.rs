//! A new password for the same Wi-Fi network. A router has one password at a time, so no board could follow a canary: all must
//! get it first, and none may roll back because another one has failed.

use std::collections::{BTreeMap, BTreeSet};

use agent_core::agent::WIFI_KEY;
use agent_rollout::Most;

use super::air::Air;
use crate::cli::{
    ask,
    context::Context,
    device::{
        cluster::nodes::Nodes,
        error::Error,
        names,
        ota::{configure::Options, fleet},
        record::{Record, change::Change, edit::Edit},
    },
    health::Snapshot,
};

impl Air<'_> {
    /// Puts all boards into one group if the network that they use gets another password, and says what the user must do at the router.
    pub(super) fn prepare_for_password(
        &self,
        context: &mut Context<'_>,
        nodes: &Nodes,
        changes: &[Change],
        left_out: &BTreeMap<String, String>,
        options: &mut Options,
    ) -> Result<(), Error> {
        if self.is_fleet {
            check_not_emptied(&self.edit, changes)?;
        }
        let affected: Vec<(&Record, &str)> = changes
            .iter()
            .filter_map(|change| Some((&change.planned, network_with_new_password(nodes, change)?)))
            .collect();
        if affected.is_empty() {
            return Ok(());
        }
        let risks = [self.stranded(context, changes, left_out)?, several_networks(&affected)];
        for risk in risks.iter().flatten() {
            context.complain(&format!("Warning: {risk}"));
        }
        let must_ask = risks.iter().any(Option::is_some) && context.terminal.can_ask && !options.is_dry;
        if must_ask && !ask::confirm(context, "Send the password anyway?")? {
            return Err("Nothing was sent".into());
        }
        if affected.iter().any(|(board, _)| board.networks().count() == 2) {
            context.say(
                "A board that reaches a server through its other network keeps the password, even if that is wrong",
            );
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
        let has_second = changes.iter().any(|change| change.before.networks().count() == 2);
        let unless = if has_second { ", unless they have another network that works" } else { "" };
        Ok((!stranded.is_empty()).then(|| {
            format!(
                "these boards do not answer or are left out, so they need the cable once the router has the new password{unless}: {}",
                names::some(&stranded)
            )
        }))
    }
}

/// Refuses to empty the password of a network that is not named. An empty file is usually what a failed command has left.
fn check_not_emptied(edit: &Edit, changes: &[Change]) -> Result<(), Error> {
    for Change { before, planned, .. } in changes {
        for (network, (flag, named)) in
            planned.networks().zip([("wifi", &edit.wifi), ("second-wifi", &edit.second_wifi)])
        {
            let had_password = before.password_of(network).is_some_and(|old| !old.is_empty());
            if had_password && planned.password_of(network) == Some("") && named.is_none() {
                return Err(
                    format!("The Wi-Fi password is empty. If the network is open, also name it with -{flag}").into()
                );
            }
        }
    }
    Ok(())
}

/// Returns the network that only gets another password, unless the board is in its other one. A board that does not report
/// its network has only one.
fn network_with_new_password<'a>(nodes: &Nodes, change: &'a Change) -> Option<&'a str> {
    let Change { before, planned, .. } = change;
    let used = nodes.meta(&planned.name, WIFI_KEY).filter(|used| planned.password_of(used).is_some());
    let is_changed =
        |network: &&str| before.password_of(network).is_some_and(|old| Some(old) != planned.password_of(network));
    planned.networks().filter(is_changed).find(|network| used.is_none_or(|used| used == *network))
}

/// Names the networks, if the boards are in several.
fn several_networks(affected: &[(&Record, &str)]) -> Option<String> {
    let mut networks: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (board, network) in affected {
        networks.entry(network).or_default().push(board.name.clone());
    }
    let parts: Vec<String> =
        networks.iter().map(|(wifi, boards)| format!("{wifi:?} ({})", names::some(boards))).collect();
    (parts.len() > 1).then(|| format!("the password goes to boards in several networks: {}", parts.join(", ")))
}
