//! What callers and metrics need to know about the methods of servers.

use crate::metrics::Time;

/// A method, as its callers and the metrics see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RpcMethod {
    /// Whether it changes nothing, so that a call can safely be repeated.
    pub is_read: bool,
    /// The metric that measures its time.
    pub time: Option<Time>,
}

impl RpcMethod {
    const READ: Self = RpcMethod { is_read: true, time: None };
    const WRITE: Self = RpcMethod { is_read: false, time: None };

    const fn timed(self, time: Time) -> Self {
        RpcMethod { time: Some(time), ..self }
    }

    /// Returns the method called `name`.
    pub fn of(name: &str) -> Self {
        match name {
            "Catalog.Register" => Self::WRITE.timed(Time::CatalogRegister),
            "Catalog.Deregister" => Self::WRITE.timed(Time::CatalogDeregister),
            "KVS.Apply" => Self::WRITE.timed(Time::KvsApply),
            "PreparedQuery.Apply" => Self::WRITE.timed(Time::QueryApply),
            "PreparedQuery.Execute" => Self::READ.timed(Time::QueryExecute),
            "PreparedQuery.ExecuteRemote" => Self::READ.timed(Time::QueryExecuteRemote),
            "PreparedQuery.Explain" => Self::READ.timed(Time::QueryExplain),
            "Session.Apply" => Self::WRITE.timed(Time::SessionApply),
            "Session.Renew" => Self::READ.timed(Time::SessionRenew),
            "Txn.Apply" => Self::WRITE.timed(Time::TxnApply),
            "Txn.Read" => Self::READ.timed(Time::TxnRead),
            "ACL.Apply"
            | "ACL.AuthMethodDelete"
            | "ACL.AuthMethodSet"
            | "ACL.BindingRuleDelete"
            | "ACL.BindingRuleSet"
            | "ACL.Bootstrap"
            | "ACL.BootstrapTokens"
            | "ACL.Login"
            | "ACL.Logout"
            | "ACL.PolicyDelete"
            | "ACL.PolicySet"
            | "ACL.RoleDelete"
            | "ACL.RoleSet"
            | "ACL.TokenClone"
            | "ACL.TokenDelete"
            | "ACL.TokenSet"
            | "Board.Request"
            | "Catalog.EndLoss"
            | "ConfigEntry.Apply"
            | "ConfigEntry.Delete"
            | "ConnectCA.ConfigurationSet"
            | "Coordinate.Update"
            | "Intention.Apply"
            | "Internal.EventFire"
            | "Internal.KeyringOperation"
            | "Operator.AutopilotSetConfiguration"
            | "Operator.RaftRemovePeerByAddress"
            | "Operator.RaftRemovePeerByID"
            | "Operator.RaftTransferLeader"
            | "Operator.Silence"
            | "Watch.Maintain"
            | "Watch.Remove"
            | "Watch.Set" => Self::WRITE,
            _ => Self::READ,
        }
    }
}
