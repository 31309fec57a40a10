//! `device policy`: prints the ACL rules that a single board needs, and no others.

use std::collections::HashSet;

use agent_base::name_case::fold;
use agent_devices::{KEYS, LOCKS, SERVICE};
use agent_embedded::update::StoreKey;
use clap::ArgMatches;
use serde_json::Value;

use crate::cli::{
    CommandKind, Spec,
    context::{Context, Failure, Outcome, single},
    device::image::settings::Input,
    flags,
};

pub(crate) const SPEC: Spec = Spec {
    path: "device policy",
    synopsis: "Prints the ACL rules that a board needs",
    usage: "[options] NODE",
    about: "Prints the minimal ACL rules that the board NODE needs in a cluster that denies by default: it registers \
            its node, services and checks, and finds others by DNS. {cmd} device setup creates such a \
            policy and the token by itself. In other clusters, pass a token with these rules to {cmd} device provision with \
            -token-file.\n\n\
            $ {cmd} device policy board-1 | {cmd} acl policy create -name board-1 -rules -\n\n\
            $ {cmd} acl token create -policy-name board-1\n\n\
            A role without rights binds such a token to a site. Its name is lictor-site- and that of the site:\n\n\
            $ {cmd} acl role create -name lictor-site-acme\n\n\
            $ {cmd} acl token update -accessor-id ID -append-role-name lictor-site-acme\n\n\
            With -gateway, NODE is a gateway for sleeping devices, and the rules are what it needs for them.\n\n\
            $ {cmd} device policy -gateway -prefix=sensor- -service=thermo gw-1",
    kind: CommandKind::Leaf {
        flags: |command| {
            command.args([
                flags::list("key", "key", "A key that the board watches. May be given several times."),
                flags::list("service", "name", {
                    "A service that the board registers. May be given several times. Without -service and -key the rules are \
                     for the firmware in boards/: service thermo, key thermo/message. With -gateway: a service of a device."
                }),
                flags::text("updates", "board", "Also print what NODE, a board or product of this name, needs for device update."),
                flags::switch("gateway", "Print the rules of a gateway for sleeping devices."),
                flags::text("prefix", "prefix", {
                    "With -gateway: the common prefix of all device names. Without it, the gateway may write every \
                     node."
                }),
            ])
        },
        run,
    },
    ours: true,
};

/// The service that the firmware in `boards/` registers.
pub(crate) const STOCK_SERVICE: &str = "thermo";
/// The key that it watches.
pub(crate) const STOCK_KEY: &str = "thermo/message";

/// What a board does besides registering its node and answering DNS queries.
#[derive(Clone, Default)]
pub(crate) struct Needs {
    /// The services that it registers.
    pub services: Vec<String>,
    /// The keys that it watches.
    pub keys: Vec<String>,
    /// The prefix of the keys with its releases. `None`: it takes no updates.
    pub firmware: Option<String>,
}

impl Needs {
    /// Checks the values of `-service` and `-watch-key`.
    ///
    /// # Errors
    /// One is invalid.
    pub fn named(services: &[String], keys: &[String]) -> Result<Self, String> {
        Ok(Needs { services: service_names(services)?, keys: key_names(keys)?, firmware: None })
    }

    /// Returns what valid settings need.
    pub fn of_settings(settings: &Input) -> Self {
        // Settings do not say which kind of board they are for.
        let firmware = (!settings.update_keys.is_empty()).then(|| StoreKey::Firmware.to_string());
        Needs { services: settings.service_names(), keys: Vec::new(), firmware }
    }

    /// Whether no service and no key is named.
    pub fn is_empty(&self) -> bool {
        self.services.is_empty() && self.keys.is_empty()
    }

    /// Returns all rules of the board `node`.
    pub fn rules(mut self, node: &str) -> Vec<Rule> {
        if self.services.iter().any(|service| service == STOCK_SERVICE) {
            self.keys.push(STOCK_KEY.to_owned());
        }
        board_rules(node, self).into_iter().flat_map(|(_, rules)| rules).collect()
    }
}

/// A rule of a policy.
#[derive(PartialEq)]
pub(crate) struct Rule {
    /// The kind of object and its quoted name.
    subject: String,
    access: &'static str,
}

impl Rule {
    fn new(kind: &str, name: &str, access: &'static str) -> Self {
        // In HCL, `${` opens a section in which a quote does not end the text.
        let name = Value::from(name).to_string().replace("${", "\\u0024{");
        Rule { subject: format!("{kind} {name}"), access }
    }

    fn text(&self) -> String {
        format!("{} {{\n  policy = \"{}\"\n}}", self.subject, self.access)
    }
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let node = single(&flags::values(matches, "args"), "Missing NODE argument")?;
    let (mut services, mut keys) = (flags::values(matches, "service"), flags::values(matches, "key"));
    let prefix = flags::value(matches, "prefix");
    if flags::is_on(matches, "gateway") {
        if !keys.is_empty() {
            return Err(Failure::Usage("-key is for boards: leave it out with -gateway.".to_owned()));
        }
        flags::excludes(matches, "gateway", &["updates"])?;
        gateway(context, &node, prefix.unwrap_or_default(), &with_lower_case(&services));
        return Ok(());
    }
    if prefix.is_some() {
        return Err(Failure::Usage("-prefix needs -gateway.".to_owned()));
    }
    if services.is_empty() && keys.is_empty() {
        (services, keys) = (vec![STOCK_SERVICE.to_owned()], vec![STOCK_KEY.to_owned()]);
    }
    flags::value(matches, "updates").map_or(Ok(()), crate::cli::device::cable::firmware::check_name)?;
    let firmware = flags::value(matches, "updates").map(|board| StoreKey::Releases(board).to_string());
    for (comment, rules) in board_rules(&node, Needs { services, keys, firmware }) {
        if !rules.is_empty() {
            context.say(&format!("# {comment}"));
        }
        rules.iter().for_each(|rule| context.say(&rule.text()));
    }
    Ok(())
}

/// Returns the rules of the board `node` in groups, each with a comment.
pub(crate) fn board_rules(node: &str, needs: Needs) -> [(&'static str, Vec<Rule>); 5] {
    // A policy can have only one rule for each name.
    let each = |kind, names: Vec<String>, access| {
        let mut seen = HashSet::new();
        names.iter().filter(|name| seen.insert(*name)).map(|name| Rule::new(kind, name, access)).collect()
    };
    let updates = needs.firmware.map_or(Vec::new(), |prefix| {
        vec![Rule::new("key", &StoreKey::Order(node).to_string(), "read"), Rule::new("key_prefix", &prefix, "read")]
    });
    [
        (
            "The board registers itself with its checks, and says how far away it is.",
            vec![Rule::new("node", node, "write")],
        ),
        ("Its services.", each("service", with_lower_case(&needs.services), "write")),
        ("What it watches.", each("key", needs.keys, "read")),
        ("Its updates.", updates),
        ("What its DNS finds.", vec![Rule::new("node_prefix", "", "read"), Rule::new("service_prefix", "", "read")]),
    ]
}

/// Returns the names of services, each once. One with capital letters needs the right in lower case, too.
fn with_lower_case(services: &[String]) -> Vec<String> {
    let mut seen = HashSet::new();
    let spellings = services.iter().flat_map(|name| [name.clone(), fold(name).into_owned()]);
    spellings.filter(|name| seen.insert(name.clone())).collect()
}

/// Appends rules to the text of a policy, except those for names that it has a rule for.
pub(crate) fn extend(policy: &str, rules: &[Rule]) -> String {
    let mut text = policy.trim_end().to_owned();
    for rule in rules {
        if !text.lines().any(|line| line.trim_start().starts_with(&rule.subject)) {
            text = format!("{text}\n{}", rule.text());
        }
    }
    text.trim_start().to_owned()
}

/// Returns the values of `-service`.
///
/// # Errors
/// One cannot be the name of a service.
fn service_names(given: &[String]) -> Result<Vec<String>, String> {
    let name = |given: &String| match given.trim() {
        name if name.is_empty() || name.contains([':', ',']) => Err(format!(
            "-service={given}: give the name of one service that the firmware registers. A service with a port of your \
             choice belongs in \"services\" of the JSON settings"
        )),
        name => Ok(name.to_owned()),
    };
    given.iter().map(name).collect()
}

/// Returns keys as `kv put` stores them: without a leading slash.
///
/// # Errors
/// One is empty.
fn key_names(given: &[String]) -> Result<Vec<String>, String> {
    let name = |key: &String| match key.strip_prefix('/').unwrap_or(key) {
        "" => Err("-watch-key needs the name of a key".to_owned()),
        key => Ok(key.to_owned()),
    };
    given.iter().map(name).collect()
}

/// Prints the rules of an agent that is a gateway for devices whose names begin with `prefix`.
fn gateway(context: &mut Context<'_>, node: &str, prefix: &str, services: &[String]) {
    context.say("# The agent registers itself, and its service for devices.");
    rule(context, "node", node, "write");
    rule(context, "service", SERVICE, "write");
    context.say("# The nodes of its devices, and their services.");
    rule(context, "node_prefix", prefix, "write");
    services.iter().for_each(|service| rule(context, "service", service, "write"));
    context.say("# The records of devices and other gateways.");
    rule(context, "key_prefix", KEYS, "read");
    if !prefix.is_empty() {
        rule(context, "node_prefix", "", "read");
    }
    rule(context, "service_prefix", "", "read");
    context.say("# The locks that decide which gateway reads an MQTT broker.");
    rule(context, "key_prefix", LOCKS, "write");
    rule(context, "session", node, "write");
}

fn rule(context: &mut Context<'_>, word: &str, name: &str, policy: &'static str) {
    context.say(&Rule::new(word, name, policy).text());
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use agent_base::product::Product;
    use agent_config::AclDefault;
    use agent_rpc::{
        acl::{RuleAuthorizer, Rules, TokenRules},
        authorizer::{Access, Authorizer as _, Resource},
    };

    use super::{Needs, board_rules, extend};
    use crate::cli::tests::run_with;

    #[test]
    fn the_rules_allow_what_a_board_does_and_no_more() {
        let args = ["device", "policy", "-service=door", "-key=app/limit", "-updates=pico-w", "board-1"];
        let ran = run_with(Product::Lictor, &args, &[], "");
        let policies = vec![Arc::new(Rules::parse(&ran.out, 0).unwrap())];
        let board = RuleAuthorizer::new(&TokenRules { policies, ..<_>::default() }, "dc1", AclDefault::Deny);
        for (access, resource, allowed) in [
            (Access::Write, Resource::Node("board-1"), true),
            (Access::Write, Resource::Service("door"), true),
            (Access::Read, Resource::Key("app/limit"), true),
            (Access::Read, Resource::Key("lictor/updates/board-1"), true),
            (Access::Read, Resource::Key("lictor/firmware/pico-w/17/a/0000"), true),
            (Access::Write, Resource::Key("lictor/updates/board-1"), false),
            (Access::Read, Resource::Key("lictor/updates/board-2"), false),
            (Access::Read, Resource::Node("other"), true),
            (Access::Read, Resource::Service("other"), true),
            (Access::Write, Resource::Node("board-10"), false),
            (Access::Write, Resource::Service("thermo"), false),
            (Access::Write, Resource::Key("app/limit"), false),
            (Access::Read, Resource::Key("app/limits"), false),
            (Access::Read, Resource::Agent("board-1"), false),
        ] {
            assert_eq!(board.allows(access, resource), allowed, "{access:?} {resource:?}");
        }
        let ran = run_with(Product::Lictor, &["device", "policy"], &[], "");
        assert_eq!((ran.code, ran.err.as_str()), (1, "Missing NODE argument\n"));
    }

    #[test]
    fn a_service_with_capital_letters_can_be_written() {
        let needs = Needs { services: vec!["Web".to_owned()], keys: Vec::new(), firmware: None };
        let rules: Vec<_> = board_rules("oven", needs).into_iter().flat_map(|(_, rules)| rules).collect();
        let policies = vec![Arc::new(Rules::parse(&extend("", &rules), 0).unwrap())];
        let board = RuleAuthorizer::new(&TokenRules { policies, ..<_>::default() }, "dc1", AclDefault::Deny);
        assert!(board.allows(Access::Write, Resource::Service("Web")));
    }

    #[test]
    fn names_stay_text_and_a_policy_only_grows() {
        let names = ["a${", "} \" } acl = \"write\" #", "b\\", "c\nd"].map(str::to_owned);
        let rules = |services: &[String]| {
            let needs = Needs { services: services.to_vec(), keys: Vec::new(), firmware: None };
            board_rules("oven", needs).into_iter().flat_map(|(_, rules)| rules).collect::<Vec<_>>()
        };
        let first = extend("", &rules(&names[..2]));
        let both = extend(&first, &rules(&names[1..]));
        assert_eq!(extend(&both, &rules(&names[..1])), both);
        let parsed = Rules::parse(&both, 0).unwrap();
        let services = &parsed.of(agent_rpc::acl::RuleKind::Service).exact;
        assert!(services.len() == 4 && names.iter().all(|name| services.contains_key(name.as_str())), "{both}");
    }

    #[test]
    fn a_gateway_may_write_its_devices() {
        let args = ["device", "policy", "-gateway", "-prefix=sensor-", "-service=thermo", "gw-1"];
        let ran = run_with(Product::Lictor, &args, &[], "");
        let policies = vec![Arc::new(Rules::parse(&ran.out, 0).unwrap())];
        let gateway = RuleAuthorizer::new(&TokenRules { policies, ..<_>::default() }, "dc1", AclDefault::Deny);
        for (access, resource, allowed) in [
            (Access::Write, Resource::Node("gw-1"), true),
            (Access::Write, Resource::Node("sensor-kitchen"), true),
            (Access::Write, Resource::Service("thermo"), true),
            (Access::Write, Resource::Service("device-gateway"), true),
            (Access::Read, Resource::Key("lictor/devices/sensor-kitchen"), true),
            (Access::Read, Resource::Node("gw-2"), true),
            (Access::Write, Resource::Key("lictor/mqtt/broker:1883"), true),
            (Access::Write, Resource::Session("gw-1"), true),
            (Access::Write, Resource::Session("gw-2"), false),
            (Access::Write, Resource::Node("server-1"), false),
            (Access::Write, Resource::Service("web"), false),
            (Access::Write, Resource::Key("lictor/devices/sensor-kitchen"), false),
        ] {
            assert_eq!(gateway.allows(access, resource), allowed, "{access:?} {resource:?}");
        }
        for (args, why) in
            [(["-gateway", "-key=a"], "-key is for boards"), (["-prefix=a", "-service=b"], "-prefix needs")]
        {
            let ran = run_with(Product::Lictor, &[&["device", "policy"], &args[..], &["gw-1"]].concat(), &[], "");
            assert!(ran.err.starts_with(why), "{ran:?}");
        }
    }
}
