//! Delays calls to servers until this agent has registered its services and checks. The first call compares them with
//! the catalog, and removes from the catalog what is not registered here yet.

use std::{io, pin::Pin, sync::Weak};

use agent_rpc::tls::Security;
use tokio::sync::watch;

use super::rpc_wire::RpcWire;
use crate::{
    driver::{BoxWire, Destination, Dial, PlainDial, Why},
    server::Running,
};

/// Says that the agent has registered everything.
#[derive(Default)]
pub(crate) struct Registered {
    /// The server in this process, if there is one.
    pub server: Weak<Running>,
}

/// Opens connections. Those to servers have to wait until `registered` has a value.
pub(crate) struct AfterRegistering {
    pub registered: watch::Receiver<Option<Registered>>,
    pub security: Security,
}

impl Dial for AfterRegistering {
    fn dial(&self, to: Destination, why: Why) -> Pin<Box<dyn Future<Output = io::Result<BoxWire>> + Send>> {
        let (mut registered, security) = (self.registered.clone(), self.security.clone());
        Box::pin(async move {
            if why == Why::Rpc {
                // This fails only if the sender is gone, because the agent has ended.
                let _ = registered.wait_for(Option::is_some).await;
                if let Destination::Address(address) = to {
                    let server = registered.borrow().as_ref().and_then(|registered| registered.server.upgrade());
                    if let Some(pipe) = server.and_then(|server| server.connect_own_agent(address)) {
                        return Ok(Box::new(pipe) as BoxWire);
                    }
                    return Ok(Box::new(RpcWire::open(address, &security).await?) as BoxWire);
                }
            }
            PlainDial.dial(to, why).await
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn calls_to_servers_wait_and_gossip_does_not() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let to = Destination::Address(listener.local_addr().unwrap());
        let (say, registered) = watch::channel(None);
        let dial = AfterRegistering { registered, security: Security::default() };
        let mut call = dial.dial(to.clone(), Why::Rpc);
        tokio::select! {
            biased;
            _ = &mut call => panic!("a server was called before anything was registered"),
            gossip = dial.dial(to, Why::Gossip) => assert!(gossip.is_ok()),
        }
        say.send_replace(Some(Registered::default()));
        assert!(call.await.is_ok());
    }
}
