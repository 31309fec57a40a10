//! Connects the store to raft.

use std::{
    io::{self, Read, Write},
    sync::Arc,
    time::Instant,
};

use agent_base::metrics::Time;
use bytes::Bytes;
use tokio::runtime::Handle;

use super::{Concerned, State, Store, command::metric};
use crate::raft::{CommandAnswer, RestoreError, SnapshotSource, StateMachine, UnknownCommand};

/// Applies raft's log to a store that others can read.
pub struct Machine {
    store: Arc<Store>,
    /// Blocking reads that have not been woken yet.
    concerned: Concerned,
}

impl Machine {
    /// Creates a state machine that applies commands to `store`.
    pub fn new(store: Arc<Store>) -> Self {
        Machine { store, concerned: Concerned::default() }
    }
}

impl StateMachine for Machine {
    fn apply(&mut self, index: u64, unix_millis: u64, command: &Bytes) -> Result<CommandAnswer, UnknownCommand> {
        let _measured = (Time::RaftFsmApply.start(), metric(command).map(Time::start));
        let done = self.store.carry_out(index, unix_millis, command);
        let (outcome, concerned) = done.map_err(|error| UnknownCommand(error.to_string()))?;
        self.concerned.extend(concerned);
        Ok(CommandAnswer::new(move || outcome.encode()))
    }

    /// Wakes the blocking reads. Thousands may wait for one key, so this is done on one of the threads that will serve
    /// them. It is cheaper there, and raft's own thread can continue meanwhile.
    fn announce(&mut self) {
        if self.concerned.is_empty() {
            return;
        }
        let concerned = std::mem::take(&mut self.concerned);
        match Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn(async { concerned.wake() })),
            Err(_) => concerned.wake(),
        }
    }

    fn is_being_replaced(&self) -> bool {
        self.store.ahead.is_arriving(Instant::now())
    }

    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        Box::new(Image(self.store.state()))
    }

    fn restore(&mut self, reader: &mut dyn Read) -> Result<(), RestoreError> {
        self.store.restore(reader).map_err(|error| RestoreError(error.to_string()))
    }
}

struct Image(Arc<State>);

impl SnapshotSource for Image {
    fn write_to(self: Box<Self>, out: &mut dyn Write) -> io::Result<()> {
        // A snapshot consists of many small records. The buffer turns them into few large writes.
        let mut out = io::BufWriter::new(out);
        self.0.write_snapshot(&mut out)?;
        out.flush()
    }
}

#[cfg(test)]
mod tests {
    use agent_base::connect::tcp_connector;

    use super::*;
    use crate::raft::{Config, Directory, OpenError, Raft, Server, Suffrage};

    /// During a rolling upgrade, the leader may know commands that an older server does not know.
    #[tokio::test]
    async fn a_command_of_a_later_version_stops_the_server_and_says_so() {
        let directory = tempfile::tempdir().unwrap();
        let address = ([127, 0, 0, 1], 1).into();
        let own = Server { id: "s1".into(), name: "s1".into(), address, suffrage: Suffrage::Voter };
        let open = || {
            Raft::open(
                Config { multiplier: 1, ..Config::new(own.clone(), 1, 1) },
                Arc::new(Directory::open(directory.path()).unwrap()),
                Machine::new(Arc::default()),
                tcp_connector(std::net::Ipv4Addr::LOCALHOST.into()),
                Arc::new(|_| true),
            )
        };
        let why = "a command or record of format 1 and kind 250, written by a later version; start a program version that knows it";
        let raft = open().unwrap();
        raft.bootstrap(vec![own.clone()]).await.unwrap();
        raft.read_barrier().await.unwrap();
        raft.propose(vec![1, 250]).await.unwrap_err();
        let error = raft.failure().wait_for(Option::is_some).await.unwrap().clone().unwrap();
        assert!(error.to_string().ends_with(why), "{error}");
        raft.stop().await;
        drop(raft);
        // The server refuses to start until it is upgraded.
        let Err(OpenError::Storage(error)) = open() else { panic!("it goes on") };
        assert!(error.to_string().ends_with(why), "{error}");
    }
}
