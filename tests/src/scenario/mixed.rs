//! Members of all kinds are in one plain Serf pool. Whatever one of them does, all others see the same.

use std::{
    collections::{BTreeMap, BTreeSet},
    thread,
    time::{Duration, Instant},
};

use super::{
    member::{Member, Subject, Table},
    steps::NEW_KEY,
};
use crate::{Result, cluster::KEY, ports::Network, wait};

/// Longest wait for all answers to a query. On a machine that also compiles it may take a second try.
const QUERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Longest time until all members agree. The slowest suspicion takes 36 s for 33 members, and members that gossip has
/// not reached learn of it by the next push/pull, after up to 60 s.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(120);

/// Number of members of each kind.
#[derive(Clone, Copy, Debug)]
pub struct Crowd {
    /// Serf 0.9.4, at least one.
    pub old: u8,
    /// Serf 0.10.1.
    pub new: u8,
    /// Our agents.
    pub ours: u8,
    /// Emulated boards.
    pub boards: u8,
}

/// A pool, and what all its members must see in the end.
pub struct Pool {
    members: Vec<Member>,
    expected: Table,
    /// Members that were started again. They do not learn about members that were gone before.
    newcomers: BTreeSet<String>,
    start: Instant,
}

/// What happens to a member that does not stay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    /// Killed, and started again.
    Returns,
    /// Leaves.
    Leaves,
    /// Killed, and made to leave by another member. Then started again.
    Forced,
    /// Killed, and removed completely by another member.
    Pruned,
}

impl Pool {
    /// Starts a pool with encryption and waits until all see all.
    ///
    /// # Errors
    ///
    /// When something is not as expected. The message says what.
    pub fn start(crowd: Crowd) -> Result<Self> {
        let kinds = [crowd.old, crowd.new, crowd.ours, crowd.boards];
        let network = Network::free()?;
        let subjects =
            Subject::ALL.into_iter().zip(kinds).flat_map(|(subject, count)| (0..count).map(move |_| subject));
        let start = Instant::now();
        let mut pool = Pool { members: Vec::new(), expected: Table::new(), newcomers: BTreeSet::new(), start };
        for (host, subject) in (1..).zip(subjects) {
            let member = Member::start(subject, network, host, Some(KEY))?;
            pool.expected.insert(member.name.clone(), "alive".into());
            pool.members.push(member);
        }
        pool.agree("all see all")?;
        Ok(pool)
    }

    /// An event and a query from each kind of member reach all members.
    ///
    /// # Errors
    ///
    /// When something is not as expected. The message says what.
    pub fn all_hear_all(&self) -> Result<()> {
        for subject in self.kinds() {
            let speaker = self.one_of(subject)?;
            let event = speaker.fire()?;
            for member in &self.members {
                let heard = || wait::check(member.has_heard(&event), || format!("{} has not", member.name));
                wait::until(&format!("{event} to be heard"), AGREEMENT_TIMEOUT, heard)?;
            }
            let all = self.members.len();
            wait::until(&format!("all answers to {}", speaker.name), QUERY_TIMEOUT, || {
                let count = speaker.ask()?;
                wait::check(count == all, || format!("{count} of {all} answered"))
            })?;
            self.report(&format!("{} was heard and answered by all", speaker.name));
        }
        Ok(())
    }

    /// A real agent rotates the keys, and one of ours rotates them back.
    ///
    /// # Errors
    ///
    /// When something is not as expected. The message says what.
    pub fn rotates_keys(&self) -> Result<()> {
        let all = self.members.len();
        for (subject, from, to) in [(Subject::Serf, KEY, NEW_KEY), (Subject::Lictor, NEW_KEY, KEY)] {
            let teller = self.one_of(subject)?;
            let change = |operation: &str, key: &str| {
                wait::until(&format!("{operation} by {}", teller.name), QUERY_TIMEOUT, || {
                    teller.change_keys(operation, key)
                })
            };
            let lists = |wanted: &[&str]| {
                let wanted: BTreeMap<String, usize> = wanted.iter().map(|key| ((*key).to_owned(), all)).collect();
                wait::until("the list of keys", QUERY_TIMEOUT, || {
                    let keys = teller.keys()?;
                    wait::check(keys == wanted, || format!("the keys are {keys:?}"))
                })
            };
            lists(&[from])?;
            change("install", to)?;
            lists(&[from, to])?;
            change("use", to)?;
            change("remove", from)?;
            lists(&[to])?;
            self.report(&format!("{} has rotated the key", teller.name));
        }
        self.agree("the pool with its last key")
    }

    /// Members of each kind leave, fail, are forced out or removed, and come back. No other member is declared failed
    /// meanwhile.
    ///
    /// # Errors
    ///
    /// When something is not as expected. The message says what.
    pub fn churns(&mut self) -> Result<()> {
        let fates = self.fates();
        let with = |fate: Fate| fates.iter().filter(move |pair| pair.1 == fate).map(|pair| pair.0);
        let killed: Vec<usize> = [Fate::Returns, Fate::Forced, Fate::Pruned].into_iter().flat_map(with).collect();
        for &at in &killed {
            self.members[at].kill()?;
            self.expect(at, "failed");
        }
        self.agree("the dead to count as failed")?;

        // Each kind that can do it forces a member out.
        let tellers = [Subject::Lictor, Subject::Serf, Subject::NewSerf];
        let mut tellers = tellers.into_iter().filter(|subject| self.one_of(*subject).is_ok()).collect::<Vec<_>>();
        for at in with(Fate::Forced) {
            self.one_of(tellers[0])?.force_leave(&self.members[at].name, false)?;
            tellers.rotate_left(1);
            self.expect(at, "left");
        }
        self.agree("those forced out to count as left")?;
        let mut pruned = Vec::new();
        for at in with(Fate::Pruned) {
            self.one_of(tellers[0])?.force_leave(&self.members[at].name, true)?;
            pruned.push((tellers[0], at));
            tellers.rotate_left(1);
            self.expected.remove(&self.members[at].name);
        }
        self.agree_on_erased(&pruned)?;

        // Start the members that were forced out only when the others are back. Otherwise a restarted member may hear
        // that they have left when they are already back.
        for fate in [Fate::Returns, Fate::Forced] {
            for at in with(fate) {
                self.members[at].restart()?;
                self.expect(at, "alive");
                self.newcomers.insert(self.members[at].name.clone());
            }
            self.agree_on_returned()?;
        }

        let leaving: Vec<usize> = with(Fate::Leaves).collect();
        thread::scope(|scope| {
            let members = self.members.iter_mut().enumerate().filter(|(at, _)| leaving.contains(at));
            let leaves: Vec<_> = members.map(|(_, member)| scope.spawn(|| member.leave())).collect();
            leaves.into_iter().try_for_each(|leave| leave.join().map_err(|_| "leaving panicked")?)
        })?;
        for &at in &leaving {
            self.expect(at, "left");
        }
        self.agree("those who left to have left")?;
        self.nobody_else_failed(&[killed, leaving].concat())
    }

    /// Stores the largest stack of every board that runs.
    ///
    /// # Errors
    ///
    /// When a stack used all of its room.
    pub fn note_stacks(&self) -> Result<()> {
        self.members.iter().filter_map(Member::board).try_for_each(crate::qemu::Board::note_stack)
    }

    /// The members that do not stay, and what happens to them. The first member of each kind stays, except for
    /// boards, because there are few of them.
    fn fates(&self) -> Vec<(usize, Fate)> {
        let mut fates = Vec::new();
        for subject in Subject::ALL {
            let of_kind = (0..self.members.len()).filter(|&at| self.members[at].subject == subject);
            let stay = usize::from(subject != Subject::Board);
            let all = [Fate::Returns, Fate::Leaves, Fate::Forced, Fate::Pruned];
            fates.extend(of_kind.skip(stay).zip(all));
        }
        fates
    }

    fn expect(&mut self, at: usize, status: &str) {
        self.expected.insert(self.members[at].name.clone(), status.into());
    }

    fn kinds(&self) -> impl Iterator<Item = Subject> {
        Subject::ALL.into_iter().filter(|&subject| self.members.iter().any(|member| member.subject == subject))
    }

    /// The first member of a kind. It stays to the end, unless it is a board.
    fn one_of(&self, subject: Subject) -> Result<&Member> {
        let found = self.members.iter().find(|member| member.subject == subject);
        found.ok_or_else(|| format!("no {subject:?} in the pool").into())
    }

    /// Waits until all members that are alive see what is expected.
    fn agree(&self, what: &str) -> Result<()> {
        for member in self.alive() {
            wait::until(what, AGREEMENT_TIMEOUT, || self.agrees(member))
                .inspect_err(|_| self.tell_of_differences(member))?;
        }
        self.report(what);
        Ok(())
    }

    /// Waits until all members have removed the `pruned` ones. Each of these is listed with the kind of the member that
    /// removed it. Only gossip spreads a removal, so it may miss a member by chance, or die out among many dead
    /// members. This also happens among real agents. Then the operator repeats the command, at the same agent until
    /// most members have followed, and at a real one for the rest.
    fn agree_on_erased(&mut self, pruned: &[(Subject, usize)]) -> Result<()> {
        self.agree_in_the_end("those erased to be gone", |pool, differ| {
            for &(teller, at) in pruned {
                let most = differ.len() * 4 <= pool.alive().count();
                let teller = pool.one_of(if most { Subject::Serf } else { teller })?;
                // An agent of ours no longer knows a member that it has removed, and returns an error.
                let _ = teller.force_leave(&pool.members[at].name, true);
            }
            Ok(())
        })
    }

    /// Waits for a moment at which all members see the returned ones alive. A real agent may hear of a return first,
    /// and only then learn from another member's table that the returned one had left. It then shows that member as
    /// leaving until it joins again. This also happens among real agents alone. The operator then starts the member
    /// again.
    fn agree_on_returned(&mut self) -> Result<()> {
        self.agree_in_the_end("those who came back to be alive", |pool, _| {
            for at in pool.leaving_among_real()? {
                pool.members[at].kill()?;
                pool.members[at].restart()?;
            }
            Ok(())
        })
    }

    /// Waits for a moment at which all members see what is expected. `mend` acts as an operator who corrects what
    /// differs.
    fn agree_in_the_end(&mut self, what: &str, mut mend: impl FnMut(&mut Self, &[String]) -> Result<()>) -> Result<()> {
        let differences = |pool: &Self| {
            pool.alive().filter_map(|member| pool.agrees(member).err()).map(|error| error.to_string()).collect()
        };
        wait::until_mended(self, what, AGREEMENT_TIMEOUT, differences, |pool, differ| {
            pool.report(&format!("once more, because {differ:?}"));
            mend(pool, differ)
        })?;
        self.report(what);
        Ok(())
    }

    /// Positions of the members that run, but that a real agent shows as leaving.
    fn leaving_among_real(&self) -> Result<BTreeSet<usize>> {
        let mut leaving = BTreeSet::new();
        for member in self.alive().filter(|member| matches!(member.subject, Subject::Serf | Subject::NewSerf)) {
            let table = member.table()?;
            let is_leaving = |at: &usize| table.get(&self.members[*at].name).is_some_and(|status| status == "leaving");
            leaving.extend((0..self.members.len()).filter(is_leaving));
        }
        Ok(leaving)
    }

    /// The members that should be alive.
    fn alive(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| self.expected.get(&member.name).is_some_and(|status| status == "alive"))
    }

    /// Checks that `member` sees what is expected. For a board, what fits into its memory is enough.
    fn agrees(&self, member: &Member) -> Result<()> {
        let mut table = member.table()?;
        let mut missing = self.expected.clone();
        if member.subject == Subject::Board {
            wait::check(table.contains_key(&member.name), || format!("no {} in {table:?}", member.name))?;
            missing.retain(|name, _| table.contains_key(name));
        }
        if self.newcomers.contains(&member.name) {
            missing.retain(|name, status| status == "alive" || table.contains_key(name));
        }
        missing.retain(|name, status| table.get(name) != Some(status));
        table.retain(|name, status| self.expected.get(name) != Some(status));
        wait::check(missing.is_empty() && table.is_empty(), || {
            format!("{} does not see {missing:?} but {table:?}", member.name)
        })
    }

    /// Prints what all members have logged about those that `member` does not see as expected. This helps to find the
    /// reason.
    fn tell_of_differences(&self, member: &Member) {
        let table = member.table().unwrap_or_default();
        let differs = |name: &&String| table.get(*name) != self.expected.get(*name);
        let names: BTreeSet<&String> = table.keys().chain(self.expected.keys()).filter(differs).collect();
        if member.subject != Subject::Board {
            names.into_iter().for_each(|name| self.tell_of(name));
        }
    }

    fn tell_of(&self, name: &str) {
        for member in &self.members {
            let log = member.log();
            let lines: Vec<&str> = log.lines().filter(|line| line.contains(name)).collect();
            println!("{} logged of {name}:", member.name);
            lines[lines.len().saturating_sub(20)..].iter().for_each(|line| println!("    {}", line.trim()));
        }
    }

    /// Checks that no member that stayed was ever declared failed. A member that leaves may count as failed for a
    /// moment, because its end can be noticed before its leave message arrives. This was seen with a real agent that
    /// had just been restarted, among real agents alone.
    fn nobody_else_failed(&self, went: &[usize]) -> Result<()> {
        let went: BTreeSet<&str> = went.iter().map(|&at| self.members[at].name.as_str()).collect();
        for member in &self.members {
            let log = member.log();
            let failed = log.lines().filter_map(|line| line.split_once("EventMemberFailed: ")?.1.split(' ').next());
            let wrong: BTreeSet<&str> = failed.filter(|name| !went.contains(name)).collect();
            wait::check(wrong.is_empty(), || format!("{} took {wrong:?} for failed", member.name))?;
        }
        Ok(())
    }

    /// Prints the time of a step. No check depends on it.
    fn report(&self, what: &str) {
        println!("{:6.1} s: {what}", self.start.elapsed().as_secs_f32());
    }
}
