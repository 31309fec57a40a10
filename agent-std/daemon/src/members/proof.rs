//! On a server, the record of another server comes from that server itself.
//!
//! Everybody with the gossip key can say anything about any member. But the member table decides who votes and where
//! raft connects. So a change that concerns a server is only a claim: it waits here until the servers that it names have
//! been asked for their own records. RPC authenticates them, if TLS is on. Gossip only says where to ask, and what holds
//! if nobody answers. [`verdict`] has the rules.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    net::SocketAddr,
    time::Duration,
};

use agent_base::{
    backoff::Backoff, error_kind::ErrorKind, log_seldom, member::MemberInfo, model::MemberReply, msgpack, name_case,
};
use agent_core::pool::{MemberChange, MemberStatus};
use agent_health::{Finding, ProblemKind};
use agent_rpc::{Pool, RpcError};
use agent_store::raft::{self, Raft};
use rand::seq::IteratorRandom as _;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until, timeout},
};

use super::{Change, Members, rpc_address};

/// Time after which a server counts as silent.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The first and the longest pause before claims are examined again.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));
/// Maximum number of claims in one round, besides those with the names of known servers. Each may need a connection.
const MAX_NEWCOMERS: usize = 32;
/// Time after which a claim without proof is a problem. A server that starts or stops needs less.
const PROBLEM_AFTER: Duration = Duration::from_secs(10);
/// Maximum number of such problems.
const MAX_PROBLEMS: usize = 64;

/// The claims that wait for a proof.
pub struct Proofs {
    own_name: String,
    datacenter: String,
    raft: Raft,
    pool: Pool,
    /// The latest claim about each name, and since when there is one.
    claims: BTreeMap<String, (Change, Instant)>,
    /// At most one round of questions. It returns its claims with the answers.
    round: JoinSet<(Vec<Change>, Answers)>,
    next_round: Instant,
    backoff: Backoff,
}

/// A server in raft's configuration, or a live one in the member table.
#[derive(Clone, Debug)]
struct Known {
    name: String,
    id: String,
    address: SocketAddr,
}

/// What answers at an RPC address.
#[derive(Clone, Debug)]
enum Answer {
    /// A server whose own record has this address.
    Own(MemberReply),
    /// A server of a release that cannot say who it is.
    Older,
    /// No server.
    Silent,
}

type Answers = HashMap<SocketAddr, Answer>;

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// The server confirms the claim.
    Proved,
    /// Nobody contradicts it, and it gives no server a new name, ID or address.
    Believed,
    /// The server contradicts it with this record.
    Corrected(MemberInfo),
    /// It has no effect for now.
    Unproved,
}

impl Proofs {
    pub fn new(own_name: String, datacenter: String, raft: Raft, pool: Pool) -> Self {
        let (claims, round) = (BTreeMap::new(), JoinSet::new());
        let backoff = Backoff::new(BACKOFF.0, BACKOFF.1);
        Proofs { own_name, datacenter, raft, pool, claims, round, next_round: Instant::now(), backoff }
    }

    /// Returns the names about which there are claims.
    pub(super) fn claimed(&self) -> impl Iterator<Item = &MemberInfo> {
        self.claims.values().map(|((_, member), _)| member)
    }

    /// Removes the changes that concern a server, and keeps them as claims.
    pub(super) fn screen(&mut self, members: &Members, changes: &mut Vec<Change>) {
        let (known, now) = (self.known(members), Instant::now());
        changes.retain(|change @ (_, member)| {
            let is_claim = member.name != self.own_name
                && (member.is_server()
                    || known.iter().any(|server| server.is_named_by(member))
                    || self.claims.contains_key(&member.name));
            if is_claim {
                let since = self.claims.get(&member.name).map_or(now, |(_, since)| *since);
                self.claims.insert(member.name.clone(), (change.clone(), since));
                self.next_round = self.next_round.min(now + BACKOFF.0);
                self.backoff.reset();
            }
            !is_claim
        });
    }

    /// Examines claims, and returns the changes for the member table. It never returns while there is no claim, and may be
    /// cancelled.
    pub(super) async fn examine(&mut self, members: &Members) -> Vec<Change> {
        if self.round.is_empty() {
            if self.claims.is_empty() {
                return std::future::pending().await;
            }
            sleep_until(self.next_round).await;
            self.begin_round(members);
        }
        let (claims, answers) = self.round.join_next().await.and_then(Result::ok).unwrap_or_default();
        self.next_round = Instant::now() + self.backoff.next_delay();
        let (known, mut changes) = (self.known(members), Vec::new());
        for claim in claims {
            let (_, member) = &claim;
            let verdict = verdict(&claim, &known, &answers, members);
            // A newer claim has to wait for newer answers.
            let is_latest = self.claims.get(&member.name).is_some_and(|(latest, _)| *latest == claim);
            if is_latest && matches!(verdict, Verdict::Proved | Verdict::Believed) {
                self.claims.remove(&member.name);
            }
            let (change, record) = match verdict {
                Verdict::Proved => claim,
                Verdict::Corrected(record) => (MemberChange::Updated, record),
                // The end of a server that never was one is no news.
                Verdict::Believed
                    if !lives(&claim)
                        && members.get(&member.name).is_none()
                        && !known.iter().any(|server| server.name == member.name) =>
                {
                    continue;
                }
                Verdict::Believed => {
                    changes.push(claim);
                    continue;
                }
                Verdict::Unproved => continue,
            };
            // No other live server has its ID or its address, however long gossip keeps such a record alive.
            let mut former = members.servers(&self.datacenter);
            former.retain(|other| {
                let is_same = id(other).eq_ignore_ascii_case(id(&record)) || rpc_address(other) == rpc_address(&record);
                is_same && other.name != record.name && other.name != self.own_name
            });
            if members.get(&record.name).as_ref() != Some(&record) {
                changes.push((change, record));
            }
            let failed = |other| (MemberChange::Failed, MemberInfo { status: MemberStatus::Failed, ..other });
            changes.extend(former.into_iter().map(failed));
        }
        members.set_unproved(self.problems(&known));
        changes
    }

    /// Starts to ask the known servers, and the addresses in the claims.
    fn begin_round(&mut self, members: &Members) {
        let known = self.known(members);
        let is_known = |claim: &&Change| known.iter().any(|server| server.name == claim.1.name);
        let (mut claims, others): (Vec<_>, Vec<_>) = self.claims.values().map(|(claim, _)| claim).partition(is_known);
        claims.extend(others.into_iter().sample(&mut rand::rng(), MAX_NEWCOMERS));
        let named = known.iter().filter(|server| claims.iter().any(|(_, member)| server.is_named_by(member)));
        let claimed = claims.iter().filter(|claim| lives(claim) && claim.1.is_server());
        let addresses: BTreeSet<SocketAddr> =
            named.map(|server| server.address).chain(claimed.filter_map(|(_, member)| rpc_address(member))).collect();
        let mut questions = JoinSet::new();
        for address in addresses {
            let pool = self.pool.clone();
            questions.spawn(async move { (address, ask(&pool, address).await) });
        }
        let claims = claims.into_iter().cloned().collect();
        self.round.spawn(async move { (claims, questions.join_all().await.into_iter().collect()) });
    }

    fn known(&self, members: &Members) -> Vec<Known> {
        let of_raft = |it: &raft::Server| Known { name: it.name.clone(), id: it.id.clone(), address: it.address };
        let of_member =
            |it: MemberInfo| Some(Known { id: id(&it).to_owned(), address: rpc_address(&it)?, name: it.name });
        let live = members.servers(&self.datacenter).into_iter().filter_map(of_member);
        self.raft.servers().iter().map(of_raft).chain(live).collect()
    }

    /// Returns a finding for each claim that has lasted.
    fn problems(&self, known: &[Known]) -> Vec<Finding> {
        let lasting = self.claims.values().filter(|(_, since)| since.elapsed() >= PROBLEM_AFTER);
        let finding = |((_, member), _): &(Change, Instant)| {
            let text = if known.iter().any(|server| server.name == member.name) {
                "gossip says that this server has failed, left or changed, but the server does not confirm it. Check its \
                 gossip port and key, its RPC port and its certificate"
                    .to_owned()
            } else {
                format!(
                    "the gossip member at {} claims to be a server or has the name or ID of one, but has not proved it, \
                     and is ignored. Check its node ID, certificate and RPC port",
                    member.address
                )
            };
            log_seldom!(warn, "{}: {text}", member.name);
            Finding::new(ProblemKind::Gossip, &member.name, text)
        };
        lasting.take(MAX_PROBLEMS).map(finding).collect()
    }
}

impl Known {
    /// Whether `member` has this server's name or ID.
    fn is_named_by(&self, member: &MemberInfo) -> bool {
        name_case::same(&self.name, &member.name) || self.id.eq_ignore_ascii_case(id(member))
    }
}

/// Decides what a claim is worth.
fn verdict(claim: &Change, known: &[Known], answers: &Answers, members: &Members) -> Verdict {
    let (_, member) = claim;
    let compare =
        |own: MemberInfo| if own == *member && lives(claim) { Verdict::Proved } else { Verdict::Corrected(own) };
    let named = || known.iter().filter(|server| server.is_named_by(member));
    // A server keeps its name, ID and address while it answers there.
    for server in named() {
        let own = match answers.get(&server.address) {
            Some(Answer::Own(own)) if !own.leaves => record(own, member),
            Some(_) => continue,
            // It has become known during the round.
            None => return Verdict::Unproved,
        };
        if own.name == member.name {
            return compare(own);
        }
        // The end of another name is harmless once the table has the server under its real one.
        let is_harmless = !lives(claim) && members.has(&own);
        if (name_case::same(&own.name, &member.name) || id(&own).eq_ignore_ascii_case(id(member))) && !is_harmless {
            return Verdict::Unproved;
        }
    }
    if !lives(claim) || !member.is_server() {
        return Verdict::Believed;
    }
    let Some(address) = rpc_address(member) else { return Verdict::Unproved };
    match answers.get(&address) {
        Some(Answer::Own(own)) if own.name == member.name && own.leaves => Verdict::Unproved,
        // With its real ID, the claim would have to be compared with other servers.
        Some(Answer::Own(own)) if own.name == member.name && id(&record(own, member)) == id(member) => {
            compare(record(own, member))
        }
        Some(Answer::Own(_)) | None => Verdict::Unproved,
        Some(Answer::Older) => Verdict::Believed,
        // Only its tags are new. They may say why it cannot be reached.
        Some(Answer::Silent)
            if named().any(|it| it.name == member.name && it.id == id(member) && it.address == address) =>
        {
            Verdict::Believed
        }
        Some(Answer::Silent) => Verdict::Unproved,
    }
}

/// Asks the server at `address` for its own record.
async fn ask(pool: &Pool, address: SocketAddr) -> Answer {
    let call = || pool.call(address, "Status.Member", &msgpack::EMPTY_MAP);
    let answer = async {
        match call().await {
            // The connection may be from before a restart.
            Err(RpcError::Broken(_)) => call().await,
            answer => answer,
        }
    };
    match timeout(ANSWER_TIMEOUT, answer).await {
        Ok(Ok(reply)) => {
            // Anybody can forward a port to a real server.
            let is_here = |own: &MemberReply| {
                let port = own.tags.iter().find(|(tag, _)| tag == "port").and_then(|(_, port)| port.parse().ok());
                own.address.parse().is_ok_and(|own: SocketAddr| own.ip() == address.ip())
                    && port == Some(address.port())
            };
            msgpack::from_slice(&reply).ok().filter(is_here).map_or(Answer::Silent, Answer::Own)
        }
        Ok(Err(error)) if error.kind() == ErrorKind::UnknownMethod => Answer::Older,
        Ok(Err(_)) | Err(_) => Answer::Silent,
    }
}

/// Returns a server's own record as a live member. The versions of the gossip protocol are those of `claim`.
fn record(own: &MemberReply, claim: &MemberInfo) -> MemberInfo {
    MemberInfo {
        name: own.name.clone(),
        address: own.address.parse().unwrap_or(claim.address),
        tags: own.tags.clone(),
        status: MemberStatus::Alive,
        vsn: claim.vsn,
    }
}

fn lives((change, member): &Change) -> bool {
    *change != MemberChange::Reaped && matches!(member.status, MemberStatus::Alive | MemberStatus::Leaving)
}

fn id(member: &MemberInfo) -> &str {
    member.tag("id").unwrap_or_default()
}

#[cfg(test)]
mod tests;
