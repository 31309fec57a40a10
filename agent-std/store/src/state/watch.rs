//! Blocking reads, and the changes that they wait for.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::Pin,
    sync::{Arc, Mutex},
    task::Poll,
};

use agent_base::sync::lock;
use tokio::sync::{Notify, futures::OwnedNotified};

/// Something that a write can change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    /// Any node.
    Nodes,
    /// A node (by name in lower case), its services or its checks.
    Node(Arc<str>),
    /// Any service.
    Services,
    /// A service (by name in lower case): its instances, their nodes and checks.
    Service(Arc<str>),
    /// The proxies and native instances of a service (by name in lower case), their nodes and checks.
    Mesh(Arc<str>),
    /// Any check.
    Checks,
    /// A key.
    Key(Arc<str>),
    /// Any session.
    Sessions,
    /// A session, by id.
    Session(Arc<str>),
    /// The sessions of a node (by name in lower case).
    SessionsOf(Arc<str>),
    /// Any coordinate.
    Coordinates,
    /// Any prepared query.
    Queries,
    /// Any configuration entry.
    ConfigEntries,
    /// The certificate authorities, and their configuration.
    Authorities,
    /// Any intention.
    Intentions,
    /// The history, or a silence.
    History,
}

/// What a blocking read waits for. Prefixes must stay the last variant, because `take_prefixes` relies on the order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Interest {
    /// One topic.
    Topic(Topic),
    /// Every key that begins with this prefix.
    Prefix(Arc<str>),
}

/// All blocking reads. An entry exists only while a read waits for it.
#[derive(Default)]
pub(super) struct Watches {
    waiting: Mutex<BTreeMap<Interest, Arc<Notify>>>,
}

impl Watches {
    fn waiting(&self) -> std::sync::MutexGuard<'_, BTreeMap<Interest, Arc<Notify>>> {
        lock(&self.waiting)
    }

    pub fn watch(&self, interests: Vec<Interest>) -> Watch<'_> {
        let mut waiting = self.waiting();
        let notified = interests
            .into_iter()
            .map(|interest| {
                let notify = Arc::clone(waiting.entry(interest.clone()).or_default());
                let mut notified = Box::pin(Arc::clone(&notify).notified_owned());
                // Listen from now on and not from the first poll, because the caller reads the state in between.
                notified.as_mut().enable();
                (interest, notify, notified)
            })
            .collect();
        Watch { watches: self, notified }
    }

    /// Removes and returns the reads that wait for one of these topics, or for keys below one of these prefixes.
    pub fn of(&self, touched: BTreeSet<Topic>, deleted_trees: &[Arc<str>]) -> Concerned {
        let mut waiting = self.waiting();
        let mut concerned = Vec::new();
        if waiting.is_empty() {
            return Concerned(concerned);
        }
        for topic in touched {
            if let Topic::Key(key) = &topic {
                take_prefixes(&mut waiting, key, &mut concerned);
            }
            concerned.extend(waiting.remove(&Interest::Topic(topic)));
        }
        for tree in deleted_trees {
            take_prefixes(&mut waiting, tree, &mut concerned);
            take_below(&mut waiting, tree, &mut concerned);
        }
        Concerned(concerned)
    }

    pub fn all(&self) -> Concerned {
        Concerned(std::mem::take(&mut *self.waiting()).into_values().collect())
    }
}

/// Moves the reads that wait for a prefix of `key` to `concerned`. Instead of trying every prefix of the key, this only
/// looks at those that reads wait for, and begins with the greatest one. If that is not a prefix of the key, the next
/// candidate cannot be longer than the part that both have in common.
fn take_prefixes(waiting: &mut BTreeMap<Interest, Arc<Notify>>, key: &Arc<str>, concerned: &mut Vec<Arc<Notify>>) {
    let mut rest = Arc::clone(key);
    while let Some((Interest::Prefix(prefix), _)) = waiting.range(..=Interest::Prefix(Arc::clone(&rest))).next_back() {
        let prefix = Arc::clone(prefix);
        if rest.starts_with(&*prefix) {
            concerned.extend(waiting.remove(&Interest::Prefix(Arc::clone(&prefix))));
            rest = prefix;
        } else {
            let common = rest.char_indices().zip(prefix.chars()).find(|((_, own), other)| own != other);
            rest = rest[..common.map_or(0, |((at, _), _)| at)].into();
        }
    }
}

/// Moves the reads that wait for keys or prefixes below `tree` to `concerned`.
fn take_below(waiting: &mut BTreeMap<Interest, Arc<Notify>>, tree: &Arc<str>, concerned: &mut Vec<Arc<Notify>>) {
    let is_below = |interest: &Interest| match interest {
        Interest::Topic(Topic::Key(name)) | Interest::Prefix(name) => name.starts_with(&**tree),
        Interest::Topic(_) => false,
    };
    for first in [Interest::Topic(Topic::Key(Arc::clone(tree))), Interest::Prefix(Arc::clone(tree))] {
        let below: Vec<_> =
            waiting.range(first..).map(|(interest, _)| interest).take_while(|it| is_below(it)).cloned().collect();
        concerned.extend(below.iter().filter_map(|interest| waiting.remove(interest)));
    }
}

/// Blocking reads that a write concerns. They go on waiting until `wake` is called.
#[derive(Default)]
pub(super) struct Concerned(Vec<Arc<Notify>>);

impl Concerned {
    pub fn extend(&mut self, others: Concerned) {
        self.0.extend(others.0);
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn wake(self) {
        self.0.iter().for_each(|notify| notify.notify_waiters());
    }
}

/// A subscription; see [`super::Store::watch`].
pub struct Watch<'a> {
    watches: &'a Watches,
    notified: Vec<(Interest, Arc<Notify>, Pin<Box<OwnedNotified>>)>,
}

impl Watch<'_> {
    /// Waits until a write touches one of the interests.
    pub async fn changed(&mut self) {
        std::future::poll_fn(|cx| {
            let before = self.notified.len();
            // An interest that was touched has no entry any more, so there is nothing left to remove for it.
            self.notified.retain_mut(|(_, _, notified)| notified.as_mut().poll(cx).is_pending());
            if self.notified.len() < before { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        if self.notified.is_empty() {
            return;
        }
        let mut waiting = self.watches.waiting();
        for (interest, notify, notified) in self.notified.drain(..) {
            drop(notified);
            // If only the map and this watch hold the entry, no other read waits for it. No new read can appear while
            // the map is locked.
            let last = waiting.get(&interest).is_some_and(|there| Arc::ptr_eq(there, &notify));
            if last && Arc::strong_count(&notify) == 2 {
                waiting.remove(&interest);
            }
        }
    }
}

impl Watches {
    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.waiting().len()
    }

    /// Number of watches, if each of them has one interest. Each watch holds two references to its entry, and the map
    /// holds one.
    #[cfg(any(test, feature = "testing"))]
    pub fn readers(&self) -> usize {
        self.waiting().values().map(|notify| (Arc::strong_count(notify) - 1) / 2).sum()
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use proptest::prelude::*;

    use super::*;

    /// Returns which of `prefixes` are woken by a write to `key`.
    async fn woken(prefixes: &BTreeSet<String>, key: &str) -> BTreeSet<String> {
        woken_by(prefixes, |prefix| Interest::Prefix(prefix.into()), [Topic::Key(key.into())].into(), &[]).await
    }

    /// Returns for which of `names` the read is woken that waits for its `interest`.
    async fn woken_by(
        names: &BTreeSet<String>,
        interest: fn(&str) -> Interest,
        touched: BTreeSet<Topic>,
        deleted_trees: &[Arc<str>],
    ) -> BTreeSet<String> {
        let watches = Watches::default();
        let mut waiting: Vec<_> = names.iter().map(|name| (name, watches.watch(vec![interest(name)]))).collect();
        watches.of(touched, deleted_trees).wake();
        let mut woken = BTreeSet::new();
        for (name, watch) in &mut waiting {
            tokio::select! { biased; () = watch.changed() => drop(woken.insert(name.clone())), () = ready(()) => {} }
        }
        woken
    }

    fn now<T>(future: impl Future<Output = T>) -> Poll<T> {
        std::pin::pin!(future).poll(&mut std::task::Context::from_waker(std::task::Waker::noop()))
    }

    proptest! {
        #[test]
        fn a_write_wakes_the_reads_of_all_prefixes_of_its_key(
            prefixes in proptest::collection::btree_set("[abü]{0,4}", 0..12),
            key in "[abü]{0,6}",
        ) {
            let wanted: BTreeSet<_> = prefixes.iter().filter(|prefix| key.starts_with(*prefix)).cloned().collect();
            prop_assert_eq!(now(woken(&prefixes, &key)), Poll::Ready(wanted));
        }

        #[test]
        fn a_deleted_tree_wakes_the_reads_of_everything_below_and_of_its_prefixes(
            names in proptest::collection::btree_set("[abü]{0,4}", 0..12),
            tree in "[abü]{0,3}",
        ) {
            let trees = [tree.as_str().into()];
            let below: BTreeSet<_> = names.iter().filter(|name| name.starts_with(&tree)).cloned().collect();
            let above = names.iter().filter(|name| tree.starts_with(*name)).cloned();
            let keys = woken_by(&names, |name| Interest::Topic(Topic::Key(name.into())), <_>::default(), &trees);
            prop_assert_eq!(now(keys), Poll::Ready(below.clone()));
            let prefixes = woken_by(&names, |name| Interest::Prefix(name.into()), <_>::default(), &trees);
            prop_assert_eq!(now(prefixes), Poll::Ready(below.into_iter().chain(above).collect()));
        }
    }

    /// Archives may contain such long keys. If the time grew with the square of the length, this would take hours.
    #[tokio::test]
    async fn long_keys_are_searched_in_linear_time() {
        let key = "k".repeat(8 << 20);
        let prefixes = BTreeSet::from(["k".to_owned(), "kj".to_owned(), key.clone()]);
        assert_eq!(woken(&prefixes, &key).await, BTreeSet::from(["k".to_owned(), key]));
    }
}
