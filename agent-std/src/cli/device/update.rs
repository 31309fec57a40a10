//! `device update`: brings a release to all boards of a kind, group by group. A board keeps it only if it is healthy.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use agent_base::{go_duration::parse_duration, url::escape_path};
use agent_embedded::{
    report::BOARD,
    update::{Order, RELEASE, UPDATE},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use clap::ArgMatches;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};

use super::{
    files::Files,
    rollout::{Action, Limits, Rollout, Seen},
    sign::Release,
};
use crate::cli::{
    CommandKind, Spec,
    client::{Client, ClientError},
    context::{Context, Failure, Outcome, single},
    flags,
    remote::Remote,
    session::{Session, TTL},
};

pub(crate) const SPEC: Spec = Spec {
    path: "device update",
    synopsis: "Updates the firmware of boards",
    usage: "[options] FILE",
    about: "Brings the release in FILE, which `{cmd} device sign` has made, to all boards of its kind: first to one, then to two, \
            four and so on. A board keeps the release only if it is a member and no check is worse than before. Otherwise its old \
            release returns by itself.\n\n\
            If this command is stopped, boards on trial return as well. Start it again, and it continues.\n\n\
            The exit status is 0 if all boards have the release, and 1 if not. Then a line for each other board says why.\n\n\
            $ {cmd} device update pico-w-17.update",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http_and_server(command).args([
                flags::text("canary", "count", "Boards in the first group. The default is 1."),
                flags::text(
                    "most",
                    "count",
                    "The most boards at once, as a number or in per cent. The default is 10%.",
                ),
                flags::text(
                    "watch",
                    "duration",
                    "How long a board must be well before it keeps the release. The default is 60s.",
                ),
                flags::text(
                    "tolerate",
                    "count",
                    "How many boards may fail before the rollout stops. The default is 0.",
                ),
                flags::list(
                    "node",
                    "name",
                    "Only update this board, even if its release has a higher number. May be given several times.",
                ),
            ])
        },
        run,
    },
    ours: true,
};

/// The longest file: both slots of the largest boards.
const MOST: u64 = 8 << 20;
/// Bytes of an image in one key. Boards have memory for so many.
const PIECE: usize = 4096;
/// Pieces in one transaction.
const TOGETHER: usize = 32;
const LOCK: &str = "lictor/updates/.lock";
/// Time between two looks at the catalog.
const LOOK: Duration = Duration::from_secs(2);
/// How long the servers may not answer. Boards on trial wait for ten minutes.
const PATIENCE: Duration = Duration::from_secs(60);
/// Time after which the lock of a command that was killed is free: its session expires, and then servers wait as long again.
const LOCK_TIMEOUT: Duration = Duration::from_secs(45);
/// Longest trial for which a board waits.
const MAX_WATCH: Duration = Duration::from_secs(480);

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Node {
    node: String,
    #[serde(default)]
    meta: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Check {
    node: String,
    #[serde(rename = "CheckID")]
    id: String,
    status: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Pair {
    key: String,
    value: Option<String>,
    #[serde(default)]
    session: String,
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let path = single(&flags::values(matches, "args"), "Missing FILE argument")?;
    let count = |name: &str, default: usize| match flags::value(matches, name) {
        Some(text) => text.parse().map_err(|_| format!("-{name} {text}: a number is needed")),
        None => Ok(default),
    };
    let (canary, tolerate) = (count("canary", 1)?, count("tolerate", 0)?);
    let watch = flags::value(matches, "watch").unwrap_or("60s");
    let watch =
        parse_duration(watch).map_err(|_| format!("-watch {watch}: a duration is needed, such as 60s"))?.duration();
    if watch > MAX_WATCH {
        return Err("-watch: a board waits for 10 minutes, so 8m is the most".into());
    }
    let most = flags::value(matches, "most").unwrap_or("10%");
    check_groups(canary, most)?;
    let wanted: BTreeSet<String> = flags::values(matches, "node").into_iter().collect();
    let bytes = Files::new(context.input).up_to(&path, MOST)?;
    let release = Release::read(&bytes).map_err(|why| format!("Error in {path}: {why}"))?;
    let client = Client::connect(context, matches)?;
    client.run(async |remote| {
        let mut remote = remote.clone();
        // A stale answer could say that a lost lock is still held.
        remote.common.retain(|(name, _)| *name != "stale");
        let failed = |error: ClientError| format!("Error updating boards: {error}");
        let session = Session::create(&remote, json!({"Name": "device update", "TTL": TTL})).await.map_err(failed)?;
        let cluster = Cluster { remote, session: session.id().to_owned(), release };
        let outcome = async {
            cluster.lock().await?;
            cluster.store_pieces().await.map_err(failed)?;
            let (boards, others) = cluster.plan(&wanted).await.map_err(failed)?;
            let most = most_at_once(most, boards.len())?;
            if flags::is_given(matches, "most") && most < canary.min(boards.len()) {
                context.complain(&format!(
                    "Warning: -most allows only {most} at once, but -canary raises that to {canary}"
                ));
            }
            let most = most.max(canary);
            let rollout = Rollout::new(release.ticket.release(), Limits { canary, most, watch, tolerate }, boards);
            let rollout = cluster.roll_out(context, rollout).await?;
            conclude(context, &cluster, &rollout, others).await
        }
        .await;
        // If there is no answer, the session expires.
        let _ = session.destroy().await;
        outcome
    })
}

/// Gives a new order its number, which is higher than that of the last one for this board.
fn number(action: &Action, attempts: &mut BTreeMap<String, u32>) {
    if let Action::Try(name) = action {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() as u32;
        attempts.entry(name.clone()).and_modify(|last| *last = now.max(*last + 1)).or_insert(now);
    }
}

/// Whether a board gets an order for `release`. `is_named` says that `-node` has asked for it.
///
/// # Errors
/// Why it does not get the release that it lacks.
fn need(seen: &Seen, can_update: bool, release: u32, is_named: bool) -> Result<bool, &'static str> {
    match seen {
        _ if !can_update => Err("it accepts no updates: its settings have no update key"),
        Seen { is_member: false, .. } => Err("it is no member now"),
        _ if seen.release == release && seen.update.is_empty() => Ok(false),
        // Only the board knows whether its emergency key has signed the release, which may then have any number.
        _ if seen.release > release && !is_named => {
            Err("it has a newer release: name it by -node if the emergency key has signed this one")
        }
        _ if seen.bad_checks.values().any(|state| *state > 1) => Err("it is not healthy now"),
        _ => Ok(true),
    }
}

/// Checks `-canary` and `-most`, as far as that is possible without the number of boards.
fn check_groups(canary: usize, most: &str) -> Result<(), String> {
    match most_at_once(most, 100)? {
        _ if canary == 0 => Err("-canary must be at least 1".to_owned()),
        0 => Err("-most must be more than 0".to_owned()),
        count if count < canary && !most.ends_with('%') => Err(format!("-canary={canary} is more than -most={most}")),
        _ => Ok(()),
    }
}

fn most_at_once(text: &str, boards: usize) -> Result<usize, String> {
    let number =
        |text: &str| text.parse::<usize>().map_err(|_| format!("-most {text}: a number or per cent are needed"));
    match text.strip_suffix('%') {
        Some(share) => Ok((boards * number(share)?).div_ceil(100)),
        None => number(text),
    }
}

/// Reports the result, and removes older releases if no board needs them any more.
async fn conclude(
    context: &mut Context<'_>,
    cluster: &Cluster<'_>,
    rollout: &Rollout,
    others: BTreeMap<String, String>,
) -> Outcome {
    let release = cluster.release.ticket.release();
    let waiting =
        rollout.waiting().map(|name| (name.clone(), "it got no order, because others have failed".to_owned()));
    let lacking: BTreeMap<String, String> = others.into_iter().chain(waiting).chain(rollout.failed.clone()).collect();
    if lacking.is_empty() {
        cluster.forget_older().await.map_err(|error| format!("Error deleting older releases: {error}"))?;
        context.say(&format!("All boards have release {release}"));
        return Ok(());
    }
    for (name, why) in &lacking {
        context.complain(&format!("{name}: {why}"));
    }
    Err(format!("{} of these boards do not have release {release}", lacking.len()).into())
}

/// The servers, and the release that they store.
struct Cluster<'a> {
    remote: Remote,
    session: String,
    release: Release<'a>,
}

impl Cluster<'_> {
    async fn get<T: DeserializeOwned + Default>(&self, path: &str, query: &[(&str, &str)]) -> Result<T, ClientError> {
        let answer = self.remote.get(path, query).await?;
        match answer.status().as_u16() {
            200 => Ok(serde_json::from_slice(answer.body())?),
            404 => Ok(T::default()),
            status => Err(ClientError::Status { status, body: String::from_utf8_lossy(answer.body()).into_owned() }),
        }
    }

    /// Where the pieces of the release are.
    fn folder(&self, release: u32) -> String {
        format!("lictor/firmware/{}/{release}/", self.release.ticket.board())
    }

    fn order_key(name: &str) -> String {
        format!("/v1/kv/lictor/updates/{}", escape_path(name))
    }

    /// Makes sure that no other command steers.
    async fn lock(&self) -> Result<(), String> {
        let end = Instant::now() + LOCK_TIMEOUT;
        loop {
            let taken = self.remote.put(&format!("/v1/kv/{LOCK}"), &[("acquire", &self.session)], "").await;
            match taken.map_err(|error| format!("Error locking {LOCK}: {error}"))?.trim_ascii() {
                b"true" => return Ok(()),
                _ if Instant::now() > end => return Err(format!("Another update is running: it holds {LOCK}")),
                _ => tokio::time::sleep(LOOK).await,
            }
        }
    }

    async fn is_locked(&self) -> Result<bool, ClientError> {
        let pairs: Vec<Pair> = self.get(&format!("/v1/kv/{LOCK}"), &[]).await?;
        Ok(pairs.iter().any(|pair| pair.session == self.session))
    }

    /// Writes the pieces that the store lacks.
    async fn store_pieces(&self) -> Result<(), ClientError> {
        let folder = self.folder(self.release.ticket.release());
        let stored: Vec<Pair> = self.get(&format!("/v1/kv/{folder}"), &[("recurse", "")]).await?;
        let stored: BTreeMap<String, Option<String>> = stored.into_iter().map(|pair| (pair.key, pair.value)).collect();
        let mut missing = Vec::new();
        for (image, name) in self.release.images().zip(["a", "b"]) {
            for (number, piece) in image.chunks(PIECE).enumerate() {
                let (key, value) = (format!("{folder}{name}/{number:04}"), STANDARD.encode(piece));
                if stored.get(&key).and_then(Option::as_ref) != Some(&value) {
                    missing.push(json!({"KV": {"Verb": "set", "Key": key, "Value": value}}));
                }
            }
        }
        for pieces in missing.chunks(TOGETHER) {
            self.remote.put("/v1/txn", &[], Value::from(pieces).to_string()).await?;
        }
        Ok(())
    }

    /// What the catalog says about the boards of this kind, and whether they can be updated.
    async fn look(&self) -> Result<BTreeMap<String, (Seen, bool)>, ClientError> {
        let nodes: Vec<Node> = self.get("/v1/catalog/nodes", &[]).await?;
        let checks: Vec<Check> = self.get("/v1/health/state/any", &[]).await?;
        let mut boards = BTreeMap::new();
        for Node { node, meta } in nodes {
            let meta = meta.unwrap_or_default();
            if meta.get(BOARD).is_some_and(|board| board == self.release.ticket.board()) {
                let release = meta.get(RELEASE).and_then(|number| number.parse().ok());
                let update = meta.get(UPDATE).cloned().unwrap_or_default();
                let seen = Seen { release: release.unwrap_or_default(), update, ..Seen::default() };
                boards.insert(node, (seen, release.is_some()));
            }
        }
        for Check { node, id, status } in checks {
            let Some((seen, _)) = boards.get_mut(&node) else { continue };
            match (id.as_str(), status.as_str()) {
                ("serfHealth", status) => seen.is_member = status == "passing",
                (_, "warning") => drop(seen.bad_checks.insert(id, 1)),
                (_, "critical") => drop(seen.bad_checks.insert(id, 2)),
                _ => {}
            }
        }
        Ok(boards)
    }

    /// The boards that need the release, and the others that lack it, with the reason why they do not get it.
    async fn plan(
        &self,
        wanted: &BTreeSet<String>,
    ) -> Result<(BTreeSet<String>, BTreeMap<String, String>), ClientError> {
        let (mut boards, mut others) = (BTreeSet::new(), BTreeMap::new());
        let seen = self.look().await?;
        let unknown = wanted.iter().filter(|name| !seen.contains_key(*name));
        others.extend(unknown.map(|name| (name.clone(), format!("it is no {}", self.release.ticket.board()))));
        for (name, (seen, can_update)) in seen {
            if !wanted.is_empty() && !wanted.contains(&name) {
                continue;
            }
            match need(&seen, can_update, self.release.ticket.release(), wanted.contains(&name)) {
                Ok(true) => drop(boards.insert(name)),
                Ok(false) => {}
                Err(why) => drop(others.insert(name, why.to_owned())),
            }
        }
        Ok((boards, others))
    }

    async fn roll_out(&self, context: &mut Context<'_>, mut rollout: Rollout) -> Result<Rollout, Failure> {
        let start = Instant::now();
        let (mut answered, mut attempts) = (start, BTreeMap::new());
        // What is still to be written.
        let mut actions = VecDeque::new();
        while !rollout.is_over() || !actions.is_empty() {
            let step = async {
                if !self.is_locked().await? {
                    return Ok(false);
                }
                let seen = self.look().await?.into_iter().map(|(name, (seen, _))| (name, seen)).collect();
                if actions.is_empty() {
                    actions.extend(rollout.step(start.elapsed(), &seen));
                    actions.iter().for_each(|action| number(action, &mut attempts));
                }
                while let Some(action) = actions.front() {
                    self.carry_out(context, action, &seen, &mut attempts).await?;
                    actions.pop_front();
                }
                Ok::<_, ClientError>(true)
            };
            match step.await {
                Ok(true) => answered = Instant::now(),
                Ok(false) => {
                    return Err(format!("Lost the lock {LOCK}: boards on trial return by themselves").into());
                }
                Err(error)
                    if answered.elapsed() > PATIENCE
                        || matches!(error, ClientError::Status { status: 400..500, .. }) =>
                {
                    return Err(format!("Error updating boards: {error}. Boards on trial return by themselves").into());
                }
                // The servers may be electing a leader.
                Err(_) => {}
            }
            tokio::time::sleep(LOOK).await;
        }
        Ok(rollout)
    }

    async fn carry_out(
        &self,
        context: &mut Context<'_>,
        action: &Action,
        seen: &BTreeMap<String, Seen>,
        attempts: &mut BTreeMap<String, u32>,
    ) -> Result<(), ClientError> {
        let ticket = self.release.ticket;
        let release = ticket.release();
        match action {
            Action::Try(name) => {
                let key = Self::order_key(name);
                // An earlier command may have begun, and the board only listens to that order now.
                if seen.get(name).is_some_and(|seen| seen.release == release) {
                    let pairs: Vec<Pair> = self.get(&key, &[]).await?;
                    let value =
                        pairs.into_iter().find_map(|pair| STANDARD.decode(pair.value?).ok()).unwrap_or_default();
                    if let Some(order) = Order::read(&value).filter(|order| order.ticket == ticket) {
                        attempts.insert(name.clone(), order.attempt);
                        return Ok(());
                    }
                }
                let attempt = attempts.get(name).copied().unwrap_or_default();
                self.remote.put(&key, &[], Order { keep: false, attempt, ticket }.encode().to_vec()).await?;
                context.say(&format!("{name}: trying release {release}"));
            }
            Action::Keep(name) => {
                let attempt = attempts.get(name).copied().unwrap_or_default();
                self.remote
                    .put(&Self::order_key(name), &[], Order { keep: true, attempt, ticket }.encode().to_vec())
                    .await?;
                context.say(&format!("{name}: is well and keeps it"));
            }
            Action::Forget(name) => drop(self.remote.delete(&Self::order_key(name), &[]).await?),
        }
        Ok(())
    }

    /// Deletes the pieces of all older releases for this kind of board.
    async fn forget_older(&self) -> Result<(), ClientError> {
        let all = format!("lictor/firmware/{}/", self.release.ticket.board());
        let folders: Vec<String> = self.get(&format!("/v1/kv/{all}"), &[("keys", ""), ("separator", "/")]).await?;
        let numbers = folders.iter().filter_map(|folder| folder.strip_prefix(&all)?.strip_suffix('/')?.parse().ok());
        for number in numbers.filter(|number| *number < self.release.ticket.release()) {
            self.remote.delete(&format!("/v1/kv/{}", self.folder(number)), &[("recurse", "")]).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whoever has stolen the everyday key can give boards the highest number.
    #[test]
    fn a_board_that_is_named_is_offered_a_lower_number() {
        let seen = Seen { release: u32::MAX, is_member: true, ..Seen::default() };
        assert!(need(&seen, true, 18, false).unwrap_err().starts_with("it has a newer release"));
        assert_eq!((need(&seen, true, 18, true), need(&seen, true, u32::MAX, true)), (Ok(true), Ok(false)));
    }

    #[test]
    fn a_share_of_the_boards_is_at_least_one() {
        assert_eq!([1, 10, 11, 250].map(|boards| most_at_once("10%", boards)), [Ok(1), Ok(1), Ok(2), Ok(25)]);
        assert_eq!((most_at_once("7", 3), most_at_once("x%", 3).is_err()), (Ok(7), true));
    }
}
