//! What rollouts keep in the key-value store. Both records are JSON, and later versions may add fields.

use std::collections::BTreeSet;

use agent_embedded::update::{Manifest, StoreKey};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};

use crate::{Board, Health, board::Regression};

/// How a board was before its order. It outlives the command, so that the next one does not take the harm of a bad release
/// for the normal state. It is deleted when the board is as healthy again, or when a rollout ends without a stop.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Baseline {
    /// The release that it ran.
    pub(crate) from: u32,
    /// The release of the order. `None`: the order has settings.
    pub(crate) to: Option<u32>,
    /// The attempt of the order.
    pub(crate) attempt: u32,
    pub(crate) health: Health,
    /// Whether it could not register all that it had.
    pub(crate) had_problem: bool,
    /// Whether it has crashed after it had kept the release. The board itself forgets that.
    pub(crate) has_crashed: bool,
    /// With settings: the baseline of the release that it has kept, if the rollout of that has not ended well.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) of_release: Option<Box<Baseline>>,
}

impl Baseline {
    /// The prefix of the keys. The name of the node follows.
    pub fn prefix() -> String {
        format!("{}.before/", StoreKey::Orders)
    }

    /// Returns what it says about a release. Settings do not make a bad release good.
    pub(crate) fn release_part(&self) -> Option<&Baseline> {
        if self.to.is_some() { Some(self) } else { self.of_release.as_deref() }
    }

    /// Returns the first thing that is worse on `board`.
    pub(crate) fn regression<'a>(&self, board: &'a Board, ignored: &BTreeSet<String>) -> Option<Regression<'a>> {
        let lacks_seed = board.metadata.is_some_and(|metadata| metadata.lacks_seed);
        self.new_problem(board)
            .or_else(|| lacks_seed.then(|| "no seed of its new settings answers".to_owned()))
            .map(Regression::from)
            .or_else(|| board.health.regression(&self.health, ignored))
    }

    /// Returns why `board` cannot register, if it could before.
    pub(crate) fn new_problem(&self, board: &Board) -> Option<String> {
        board.problem.clone().filter(|_| !self.had_problem)
    }

    /// Also demands what is better on `board`, which runs the old release. It may have just started when it got its order.
    pub(crate) fn raise(&mut self, board: &Board) {
        self.health.raise(&board.health);
        self.had_problem &= board.problem.is_some();
    }
}

/// The release that all boards of a kind should run: the last one whose rollout to all of them did not stop.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wanted {
    pub release: u32,
    /// In base64.
    manifest: String,
    /// The services and checks that may be missing or worse with it.
    pub ignored: BTreeSet<String>,
}

impl Wanted {
    pub fn new(manifest: Manifest<'_>, ignored: BTreeSet<String>) -> Self {
        Wanted { release: manifest.release(), manifest: STANDARD.encode(manifest.bytes()), ignored }
    }

    /// The prefix of the keys. The kind of board follows.
    pub fn prefix() -> String {
        format!("{}.wanted/", StoreKey::Orders)
    }

    /// Reads the value of such a key. `None`: it is damaged.
    pub fn read(value: &[u8]) -> Option<Self> {
        serde_json::from_slice(value).ok()
    }

    /// The bytes of its manifest. `None`: they are damaged.
    pub fn manifest(&self) -> Option<[u8; Manifest::LEN]> {
        let bytes: [u8; Manifest::LEN] = STANDARD.decode(&self.manifest).ok()?.try_into().ok()?;
        Manifest::read(&bytes).is_some_and(|manifest| manifest.release() == self.release).then_some(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Severity, board::tests::health};

    /// Clusters keep these values, so they never change.
    #[test]
    fn stored_records_are_read() {
        let text = r#"{"from":16,"to":17,"attempt":5,"health":{"services":["thermo"],"checks":{"temperature":{"severity":"warning","service":"thermo"}}},"had_problem":false,"has_crashed":true}"#;
        let health = health(&[("temperature", Severity::Warning)]);
        let baseline = Baseline {
            from: 16,
            to: Some(17),
            attempt: 5,
            health,
            had_problem: false,
            has_crashed: true,
            of_release: None,
        };
        assert_eq!(serde_json::from_str::<Baseline>(text).unwrap(), baseline);
        let settings = r#"{"from":17,"to":null,"attempt":6,"health":{"services":[],"checks":{}},"had_problem":false,"has_crashed":false,"of_release":"#;
        let settings: Baseline = serde_json::from_str(&format!("{settings}{text}}}")).unwrap();
        assert_eq!((settings.to, settings.release_part()), (None, Some(&baseline)));

        let manifest = format!("bGN1cAEBAAARAAAAcGljby13{}=", "A".repeat(243));
        let wanted =
            Wanted::read(format!(r#"{{"release":17,"manifest":"{manifest}","ignored":["old"]}}"#).as_bytes()).unwrap();
        let bytes = wanted.manifest().unwrap();
        assert_eq!(Manifest::read(&bytes).unwrap().board(), "pico-w");
        assert_eq!(Wanted::new(Manifest::read(&bytes).unwrap(), ["old".to_owned()].into()), wanted);
        assert_eq!([Baseline::prefix(), Wanted::prefix()], ["lictor/updates/.before/", "lictor/updates/.wanted/"]);
    }
}
