//! Tests of the tokens that a client agent caches, with mock servers.

use std::sync::Mutex as StdMutex;

use agent_base::msgpack;
use agent_config::{Settings, load::Loaded};
use serde_json::{Value, json};

use super::*;
use crate::{Caller, Reply, acl::NOT_FOUND, authorizer::Resource};

/// Servers with one token, `s`, which has its policies through a role. They record the requests that they receive.
#[derive(Clone, Default)]
struct Servers(Arc<StdMutex<State>>);

#[derive(Default)]
struct State {
    asked: Vec<&'static str>,
    are_gone: bool,
    /// Whether only stale reads are answered.
    have_no_leader: bool,
    /// Whether the token has been deleted.
    is_deleted: bool,
    /// If it is set, stale reads do not know the token yet, and the leader's answers take this long.
    lag: Option<Duration>,
    /// How long each answer takes.
    delay: Duration,
    rules: &'static str,
    role_name: &'static str,
    policy_name: &'static str,
}

impl Caller for Servers {
    fn call(&self, method: &'static str, args: Vec<u8>) -> BoxFuture<'_, Result<Reply, RpcError>> {
        let args: Value = msgpack::from_slice(&args).unwrap();
        let mut state = self.0.lock().unwrap();
        state.asked.push(method);
        let reply = match method {
            _ if state.are_gone => Err(RpcError::NoServers),
            _ if state.have_no_leader && args["AllowStale"] != true => Err(RpcError::NoLeader),
            "ACL.TokenRead" if state.lag.is_some() && args["AllowStale"] == true => Ok(json!({"Token": null})),
            "ACL.TokenRead" if args["TokenID"] == "s" && !state.is_deleted => {
                assert_eq!((&args["TokenIDType"], &args["Token"]), (&json!("secret"), &json!("s")));
                Ok(json!({"Token": {"AccessorID": "a", "SecretID": "s", "Roles": [{"ID": "r"}]}}))
            }
            "ACL.TokenRead" => Ok(json!({"Token": null})),
            "ACL.RoleResolve" => {
                Ok(json!({"Roles": [{"ID": "r", "Name": state.role_name, "Policies": [{"ID": "p"}, {"ID": "q"}]}]}))
            }
            "ACL.PolicyResolve" => {
                assert_eq!(args["PolicyIDs"], json!(["p", "q"]));
                let elsewhere =
                    json!({"ID": "q", "Name": "q", "Rules": "operator = \"write\"", "Datacenters": ["dc2"]});
                Ok(json!({"Policies": [{"ID": "p", "Name": state.policy_name, "Rules": state.rules}, elsewhere]}))
            }
            other => panic!("{other}"),
        };
        let delay = state.lag.filter(|_| args["AllowStale"] != true).unwrap_or(state.delay);
        Box::pin(async move {
            tokio::time::sleep(delay).await;
            reply.map(Reply::new)
        })
    }
}

impl Servers {
    fn asked(&self) -> usize {
        std::mem::take(&mut self.0.lock().unwrap().asked).len()
    }
}

fn settings(acl: Value) -> Settings {
    let all = json!({"node_name": "n", "data_dir": "/nonexistent/lictor", "bind_addr": "127.0.0.1", "acl": acl});
    Settings::resolve(Loaded::from_json(all).unwrap(), false).unwrap()
}

fn start(down_policy: &str) -> (AgentTokens, Servers) {
    let servers = Servers::default();
    servers.0.lock().unwrap().rules = "agent_prefix \"\" { policy = \"read\" }";
    let settings = settings(json!({"enabled": true, "default_policy": "deny", "down_policy": down_policy}));
    (AgentTokens::new(&settings, Rpc::new(servers.clone())), servers)
}

async fn reads(tokens: &AgentTokens, secret: &str) -> Result<bool, String> {
    let may = tokens.resolve(secret).await.map_err(|error| error.to_string())?;
    Ok(may.reads(Resource::Agent("n")))
}

#[tokio::test(start_paused = true)]
async fn answers_of_servers_are_cached() {
    let (tokens, servers) = start("extend-cache");
    let (first, second) = tokio::join!(reads(&tokens, "s"), reads(&tokens, "s"));
    assert_eq!((first, second, servers.asked()), (Ok(true), Ok(true), 3));
    assert!(!tokens.resolve("s").await.unwrap().reads(Resource::Operator), "that policy is for another datacenter");
    assert_eq!(tokens.accessor("s").await.as_deref(), Some("a"));
    assert_eq!((reads(&tokens, "x").await, tokens.accessor("x").await), (Err(NOT_FOUND.to_owned()), None));
    assert_eq!(servers.asked(), 2, "that there is no such token is not cached");

    servers.0.lock().unwrap().rules = "";
    tokio::time::advance(Duration::from_secs(31)).await;
    assert_eq!((reads(&tokens, "s").await, servers.asked()), (Ok(false), 3));
}

#[tokio::test(start_paused = true)]
async fn the_down_policy_applies_without_servers() {
    for (policy, known, unknown) in
        [("allow", true, true), ("deny", false, false), ("extend-cache", true, false), ("async-cache", true, false)]
    {
        let (tokens, servers) = start(policy);
        assert_eq!(reads(&tokens, "s").await, Ok(true));
        servers.0.lock().unwrap().are_gone = true;
        tokio::time::advance(Duration::from_secs(3600)).await;
        assert_eq!(reads(&tokens, "s").await, Ok(known), "{policy}");
        assert_eq!(reads(&tokens, "other").await, Ok(unknown), "{policy}");
        // Once the servers are back, their answers are valid again.
        servers.0.lock().unwrap().are_gone = false;
        tokio::time::advance(RETRY_INTERVAL * 2).await;
        let found = async {
            while reads(&tokens, "other").await.is_ok() {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        };
        tokio::time::timeout(RETRY_INTERVAL * 10, found).await.expect("they are asked again");
    }
}

#[tokio::test(start_paused = true)]
async fn a_token_that_was_used_before_the_join_has_its_rights_right_after_it() {
    for policy in ["deny", "extend-cache", "async-cache"] {
        let (tokens, servers) = start(policy);
        servers.0.lock().unwrap().are_gone = true;
        assert_eq!(reads(&tokens, "s").await, Ok(false), "{policy}");
        servers.0.lock().unwrap().are_gone = false;
        assert_eq!(reads(&tokens, "s").await, Ok(true), "{policy}");
    }
}

/// That no server answered some time ago says nothing about now.
#[tokio::test(start_paused = true)]
async fn a_token_that_is_deleted_after_an_outage_is_refused_at_once() {
    for policy in ["extend-cache", "async-cache"] {
        let (tokens, servers) = start(policy);
        assert_eq!(reads(&tokens, "s").await, Ok(true));
        servers.0.lock().unwrap().are_gone = true;
        tokio::time::advance(Duration::from_secs(3600)).await;
        assert_eq!(reads(&tokens, "s").await, Ok(true));
        {
            let mut servers = servers.0.lock().unwrap();
            (servers.are_gone, servers.is_deleted) = (false, true);
        }
        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!(reads(&tokens, "s").await, Err(NOT_FOUND.to_owned()), "{policy}");
    }
}

#[tokio::test(start_paused = true)]
async fn updates_in_the_background_have_one_more_ttl() {
    for (seconds, answer) in [(59, Ok(true)), (61, Err(NOT_FOUND.to_owned()))] {
        let (tokens, servers) = start("async-cache");
        assert_eq!(reads(&tokens, "s").await, Ok(true));
        servers.0.lock().unwrap().is_deleted = true;
        tokio::time::advance(Duration::from_secs(seconds)).await;
        assert_eq!(reads(&tokens, "s").await, answer, "after {seconds} s");
        tokio::time::sleep(Duration::from_millis(1)).await;
        assert_eq!(reads(&tokens, "s").await, Err(NOT_FOUND.to_owned()));
    }
}

#[tokio::test(start_paused = true)]
async fn requests_do_not_wait_long_for_servers_that_hang() {
    let (tokens, servers) = start("extend-cache");
    assert_eq!(reads(&tokens, "s").await, Ok(true));
    {
        let mut servers = servers.0.lock().unwrap();
        (servers.delay, servers.is_deleted) = (Duration::from_secs(10), true);
    }
    tokio::time::advance(Duration::from_secs(31)).await;
    for most in [MAX_WAIT, Duration::ZERO] {
        let begin = Instant::now();
        assert_eq!((reads(&tokens, "s").await, begin.elapsed()), (Ok(true), most));
    }
    // Their late answer counts all the same.
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(reads(&tokens, "s").await, Err(NOT_FOUND.to_owned()));

    // Only the first request of an unknown token waits until they fail.
    servers.0.lock().unwrap().are_gone = true;
    for most in [Duration::from_secs(10), MAX_WAIT] {
        let begin = Instant::now();
        assert_eq!((reads(&tokens, "x").await, begin.elapsed()), (Ok(false), most));
        tokio::time::advance(RETRY_INTERVAL * 2).await;
    }
}

/// In later versions of Consul, the policy `global-management` has such rules.
#[tokio::test]
async fn rules_of_later_servers_are_left_out() {
    let (tokens, servers) = start("extend-cache");
    servers.0.lock().unwrap().rules =
        r#"mesh = "write" peering = "write" identity_prefix "" {} agent "n" { policy = "read" }"#;
    assert_eq!(reads(&tokens, "s").await, Ok(true));
}

#[tokio::test]
async fn expired_tokens_do_not_wait_for_the_cache() {
    let (tokens, _) = start("extend-cache");
    let until = Instant::now() + Duration::from_secs(3600);
    let keep = |expires| {
        let says = TokenRights::May(Arc::new(AllowAll), "a".into(), Some(expires));
        let rights = CachedRights { says, is_told: true, is_alone: false, confirmed: None, until };
        tokens.0.keep("s", Instant::now(), |_| rights);
    };
    keep(GoTime::from_unix(Duration::ZERO));
    assert_eq!((reads(&tokens, "s").await, tokens.accessor("s").await), (Err(NOT_FOUND.to_owned()), None));
    // Go's zero time is no expiration time.
    keep(GoTime::default());
    assert_eq!(reads(&tokens, "s").await, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn unknown_secrets_do_not_evict_valid_tokens() {
    let (tokens, _) = start("extend-cache");
    assert_eq!(reads(&tokens, "s").await, Ok(true));
    for number in 0..REMEMBERED * 2 {
        assert!(reads(&tokens, &number.to_string()).await.is_err());
    }
    let known = tokens.0.known.read().unwrap();
    assert!(known.len() == REMEMBERED && known.contains_key("s"));
}

/// As in Consul, this token gives rights on the agent itself, but not on its services.
#[tokio::test]
async fn the_recovery_token_needs_no_server() {
    let settings = settings(json!({"enabled": true, "tokens": {"agent_recovery": "r"}}));
    let servers = Servers::default();
    servers.0.lock().unwrap().are_gone = true;
    let others = Arc::new(AgentTokens::new(&settings, Rpc::new(servers.clone())));
    let gate = AgentResolver::new(&settings, Arc::new(OwnTokens::new(&settings)), others);
    let may = gate.resolve("r").await.unwrap();
    let allowed = [Resource::Agent("n"), Resource::Agent("m"), Resource::Node("m"), Resource::Service("web")];
    assert_eq!(
        allowed.map(|resource| may.allows(crate::authorizer::Access::Write, resource)),
        [true, false, false, false]
    );
    assert!(may.reads(Resource::Node("m")) && servers.asked() == 0);
}

#[tokio::test(start_paused = true)]
async fn a_server_that_lags_does_not_bring_a_deleted_token_back() {
    for policy in ["allow", "deny", "extend-cache", "async-cache"] {
        let (tokens, servers) = start(policy);
        let set = |is_deleted, have_no_leader| {
            let mut servers = servers.0.lock().unwrap();
            (servers.is_deleted, servers.have_no_leader) = (is_deleted, have_no_leader);
        };
        // A token that the agent does not know can be used without a leader.
        set(false, true);
        assert_eq!(reads(&tokens, "s").await, Ok(true), "{policy}");
        for (is_deleted, have_no_leader) in [(true, false), (false, true), (false, true)] {
            set(is_deleted, have_no_leader);
            tokio::time::advance(Duration::from_secs(3600)).await;
            assert_eq!(reads(&tokens, "s").await, Err(NOT_FOUND.to_owned()), "{policy}");
        }
    }
}

/// An operator may choose the secret, and give it to a program before the token exists.
#[tokio::test(start_paused = true)]
async fn a_token_works_as_soon_as_it_is_created() {
    for policy in ["deny", "extend-cache", "async-cache"] {
        let (tokens, servers) = start(policy);
        servers.0.lock().unwrap().is_deleted = true;
        assert_eq!(reads(&tokens, "s").await, Err(NOT_FOUND.to_owned()), "{policy}");
        servers.0.lock().unwrap().is_deleted = false;
        tokio::time::advance(Duration::from_millis(1)).await;
        assert_eq!(reads(&tokens, "s").await, Ok(true), "{policy}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_lags_does_not_refuse_a_new_token() {
    // The leader needs three calls for its answer.
    for lag in [Duration::ZERO, LEADER_TIMEOUT / 2] {
        let (tokens, servers) = start("extend-cache");
        servers.0.lock().unwrap().lag = Some(lag);
        assert_eq!(reads(&tokens, "s").await, Ok(true), "{lag:?}");
    }
}

/// A follower looks a token up in the same way if it has not stored it yet.
#[tokio::test(start_paused = true)]
async fn the_token_of_a_board_is_known_by_its_role_or_its_policy() {
    for (role, policy, is_of_board) in
        [("Lictor-Board", "p", true), ("r", "lictor-board-oven", true), ("lictor-boards", "lictor-boardroom", false)]
    {
        let (tokens, servers) = start("extend-cache");
        servers.0.lock().unwrap().role_name = role;
        servers.0.lock().unwrap().policy_name = policy;
        assert_eq!(tokens.resolve("s").await.unwrap().is_of_board(), is_of_board, "{role}, {policy}");
    }
}
