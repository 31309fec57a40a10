//! Compares decisions with the answers of Consul 1.8.7. Also compares random rules with a simpler implementation.

use std::sync::Arc;

use agent_base::model::{AclNodeIdentity, AclServiceIdentity};
use agent_config::AclDefault::{self, Allow, Deny};
use proptest::{collection::vec, prelude::*, sample::select};

use super::*;
use crate::{
    acl::judge::Decision,
    authorizer::{Access, Authorizer, Resource},
};

fn judge(policies: &[&str], default: AclDefault) -> RuleAuthorizer {
    let policies = policies.iter().zip(1..).map(|(text, n)| {
        let rules = Rules::parse(text, 0).unwrap_or_else(|why| panic!("{text}: {why}"));
        Arc::new(rules.named(format!("p{n}")))
    });
    RuleAuthorizer::new(&TokenRules { policies: policies.collect(), ..<_>::default() }, "dc1", default)
}

/// Answers a question such as `key write a`: resource, access and name. Checks that the answer with an explanation is
/// the same.
fn ask(judge: &RuleAuthorizer, question: &str) -> bool {
    let mut words = question.split(' ');
    let mut word = || words.next().unwrap_or_default();
    let (resource, access, segment) = (word(), word(), word());
    let question = Question::parse(resource, access, segment).unwrap();
    let answer = question.ask(judge);
    assert_eq!(judge.explain(question).allowed, answer, "{question:?}");
    answer
}

#[test]
fn rules_mean_what_they_mean_to_consul() {
    // The columns are: policies, default policy, what is allowed, and what is refused.
    for (policies, default, allowed, refused) in [
        (&[r#"key "x" {policy="READ"}"#][..], Deny, "key read x", "key list x, key write x, key read xy"),
        (
            &[r#"key "x" {policy="read"} key "x" {policy="write"}"#],
            Deny,
            "key list x, key write x",
            "key write-prefix x",
        ),
        (&[r#"key "x" {policy="write"} key "x" {policy="deny"} key "x" {policy="read"}"#], Deny, "", "key read x"),
        (&[r#"key "x" {policy="list"} key "x" {policy="read"}"#], Deny, "key list x", "key write x"),
        (&[r#"key "x" {policy="write"}"#, r#"key "x" {policy="deny"}"#], Deny, "", "key read x"),
        (&[r#"key_prefix "" {policy="write"}"#, r#"key "x" {policy="deny"}"#], Deny, "key read xy", "key read x"),
        (&[r#"key_prefix "x" {policy="deny"}"#, r#"key "x" {policy="read"}"#], Allow, "key read x", "key read xy"),
        (&[r#"{"key":{"x":{"policy":"write"},"x":{"policy":"read"}}}"#], Deny, "key write x", "key write y"),
        (&[r#"{"key":{"x":[{"policy":"write"},{"policy":"read"}]},}"#], Deny, "key write x", "key write y"),
        (&[r#"key "x" {policy="write" policy="read"}"#], Deny, "key read x", "key write x"),
        (
            &[r#"key_prefix "a/" {policy="write"} key "a/x" {policy="read"}"#],
            Deny,
            "key list a/, key write-prefix a/y, key read a/x",
            "key write a/x, key write-prefix a/, key read a",
        ),
        (
            &[r#"key "a" {policy="read"} key_prefix "a" {policy="write"}"#],
            Allow,
            "key write-prefix aa",
            "key write-prefix a, key write a",
        ),
        (
            &[r#"key_prefix "a/" {policy="read"}"#],
            Allow,
            "key write-prefix b, key write b",
            "key write-prefix , key write-prefix a, key write-prefix a/b",
        ),
        (&[r#"operator="write" operator="deny""#], Allow, "keyring write", "operator read"),
        (&[r#"operator="write""#, r#"operator="deny""#], Allow, "", "operator read"),
        (&[r#"acl="write""#, r#"acl="read""#], Deny, "acl write, acl read", "keyring read"),
        (
            &[r#"acl="""#],
            Allow,
            "keyring write, operator write, event write x, intention write *",
            "acl read, acl write",
        ),
        (&[r#"node "Web" {policy="write"}"#], Deny, "node write Web", "node read web"),
        (&[r#"service "x" {policy="write"}"#], Deny, "intention read x, intention read *", "intention write x"),
        (
            &[r#"service "x" {policy="deny" intentions="write"}"#],
            Deny,
            "intention write x, intention read *",
            "service read x, intention write *",
        ),
        (
            &[r#"service "x" {policy="write" intentions="deny"}"#],
            Deny,
            "service read x",
            "intention read x, intention read *",
        ),
        (
            &[r#"service "x" {policy="write" intentions="write"}"#, r#"service "x" {policy="deny"}"#],
            Deny,
            "intention write x",
            "service read x",
        ),
        (&[r#"service_prefix "" {policy="write" intentions="write"}"#], Deny, "intention write *", "node read x"),
        (
            &[
                r#"service_prefix "" {policy="write" intentions="write"} service "y" {policy="write" intentions="read"}"#,
            ],
            Deny,
            "intention write x, intention read *",
            "intention write *, intention write y",
        ),
        (
            &[r#"service_prefix "" {policy="deny"} service "b" {policy="read"}"#],
            Allow,
            "intention read *",
            "intention write *, intention write b, intention read x",
        ),
        (&[r#"service "b" {policy="deny"}"#], Allow, "intention read *", "intention write *, intention write b"),
        (
            &[
                r#"session_prefix "n" {policy="write"} agent "a" {policy="read"} query "q" {policy="read"} keyring="read""#,
            ],
            Deny,
            "session write n1, agent read a, query read q, keyring read",
            "session read m, agent write a, query read qq",
        ),
    ] {
        let judge = judge(policies, default);
        for (questions, answer) in [(allowed, true), (refused, false)] {
            for question in questions.split(", ").filter(|question| !question.is_empty()) {
                assert_eq!(ask(&judge, question), answer, "{question}: {policies:?}");
            }
        }
    }
}

#[test]
fn the_rule_on_call_is_a_part_of_the_rule_operator() {
    let questions = ["on_call write", "operator read", "mesh read"];
    let answers = |policy, default| questions.map(|question| ask(&judge(&[policy], default), question));
    assert_eq!(answers(r#"on_call = "write""#, Deny), [true, false, false]);
    assert_eq!(answers("on_call = \"write\"\noperator = \"deny\"", Allow), [true, false, false]);
    assert_eq!(answers(r#"operator = "write""#, Deny), [true, true, true]);
    assert_eq!(answers(r#"operator = "read""#, Allow), [false, true, true]);
    for text in [r#"on_call = "read""#, r#"on_call = "deny""#, r#"on_call "x" { policy = "write" }"#] {
        assert!(Rules::parse(text, 0).is_err(), "{text}");
        assert_eq!(Rules::parse_stored(text, 0), Ok(Rules::default()));
    }
}

#[test]
fn the_rule_snapshot_only_allows_to_save() {
    let questions = ["snapshot read", "snapshot write", "acl read", "operator read", "key read x"];
    let answers = |policy, default| questions.map(|question| ask(&judge(&[policy], default), question));
    assert_eq!(answers(r#"snapshot = "read""#, Deny), [true, false, false, false, false]);
    assert_eq!(answers(r#"acl = "write""#, Deny), [true, true, true, false, false]);
    assert_eq!(answers(r#"acl = "read""#, Allow), [false, false, true, true, true]);
    for text in [r#"snapshot = "write""#, r#"snapshot = "deny""#, r#"snapshot "x" { policy = "read" }"#] {
        assert!(Rules::parse(text, 0).is_err(), "{text}");
        // Earlier releases have ignored these in a restored archive.
        assert_eq!(Rules::parse_stored(text, 0), Ok(Rules::default()));
    }
}

#[test]
fn identities_have_their_rules() {
    let service = |name: &str, datacenters: Option<&str>| AclServiceIdentity {
        service_name: name.into(),
        datacenters: datacenters.map(|one| vec![one.into()]),
    };
    let node = |name: &str, datacenter: &str| AclNodeIdentity { node_name: name.into(), datacenter: datacenter.into() };
    let parts = |services, nodes| TokenRules { services, nodes, ..<_>::default() };

    let web = RuleAuthorizer::new(&parts(vec![service("web", None), service("db", Some("dc2"))], vec![]), "dc1", Deny);
    for (question, answer) in [
        ("service write web", true),
        ("service write web-sidecar-proxy", true),
        ("service read x", true),
        ("node read x", true),
        ("intention read web", true),
        ("intention write web", false),
        ("service write db", false),
        ("key read x", false),
    ] {
        assert_eq!(ask(&web, question), answer, "{question}");
    }
    let decision = web.explain(Question::Touch(Access::Write, Resource::Service("web")));
    assert_eq!(decision.policy, "service identity \"web\"");
    assert_eq!(decision.rule, r#"service "web" { policy = "write" }"#);

    let board = RuleAuthorizer::new(&parts(vec![], vec![node("n", "dc1"), node("m", "dc2")]), "dc1", Deny);
    for (question, answer) in [
        ("node write n", true),
        ("service read x", true),
        ("node read x", false),
        ("node write m", false),
        ("agent read n", false),
        ("session write n", false),
    ] {
        assert_eq!(ask(&board, question), answer, "{question}");
    }
}

#[test]
fn an_answer_says_which_rule_decided() {
    let judge = judge(
        &[
            r#"key_prefix "app/" { policy = "write" } operator = "read""#,
            r#"key_prefix "app/secret/" { policy = "deny" } service "web" { policy = "read" intentions = "write" }"#,
        ],
        Deny,
    );
    for (question, answer) in [
        ("key write app/x", (true, "p1", r#"key_prefix "app/" { policy = "write" }"#)),
        ("key read app/secret/x", (false, "p2", r#"key_prefix "app/secret/" { policy = "deny" }"#)),
        ("key write-prefix app/", (false, "p2", r#"key_prefix "app/secret/" { policy = "deny" }"#)),
        ("key list app/", (true, "p1", r#"key_prefix "app/" { policy = "write" }"#)),
        ("operator write", (false, "p1", r#"operator = "read""#)),
        ("intention write web", (true, "p2", r#"service "web" { policy = "read" intentions = "write" }"#)),
        ("node read x", (false, "default", r#"default_policy = "deny""#)),
    ] {
        let words: Vec<_> = question.split(' ').collect();
        let question = Question::parse(words[0], words[1], words.get(2).unwrap_or(&"")).unwrap();
        let Decision { allowed, policy, rule } = judge.explain(question);
        assert_eq!((allowed, &*policy, &*rule), answer, "{question:?}");
    }
}

#[test]
fn every_name_is_a_prefix_in_the_old_syntax() {
    let rules = Rules::parse(r#"key "x" {policy="write"} key "x" {policy="read"} operator="read""#, 1).unwrap();
    let judge = RuleAuthorizer::new(&TokenRules { policies: vec![Arc::new(rules)], ..<_>::default() }, "dc1", Deny);
    assert!(ask(&judge, "key write xy") && ask(&judge, "operator read") && !ask(&judge, "key read a"));
    for text in [r#"key_prefix "x" {policy="write"}"#, r#"acl = "write""#] {
        let why = Rules::parse(text, 1).unwrap_err().to_string();
        assert!(why.ends_with("is unknown in the language of before Consul 1.4"), "{why}");
    }
}

#[test]
fn errors_name_the_invalid_rule() {
    for (text, why) in [
        (r#"key "x" { policy = "reed" }"#, r#"Invalid key policy: "reed" for "x", not deny, read, list or write"#),
        (
            r#"key_prefix "x" { policy = "" }"#,
            r#"Invalid key_prefix policy: "" for "x", not deny, read, list or write"#,
        ),
        (r#"node "x" { policy = "list" }"#, r#"Invalid node policy: "list" for "x", not deny, read or write"#),
        (r#"key "x" {}"#, r#"Invalid key policy: "x" has none"#),
        (
            r#"service "x" { policy = "read" intentions = "reed" }"#,
            r#"Invalid service intentions policy: "reed" for "x", not deny, read or write"#,
        ),
        (r#"key "x" { policy = "read" foo = 1 }"#, r#"Invalid key policy: "x" has an unknown field "foo""#),
        (r#"key { policy = "read" }"#, r#"Invalid key policy: write key "NAME" { policy = "read" }"#),
        (r#"key = "read""#, r#"Invalid key policy: write key "NAME" { policy = "read" }"#),
        (
            r#"key "x" { policy = "read" sentinel { code = "" } }"#,
            r#"Invalid key policy: "x" has code for Sentinel, which is not supported"#,
        ),
        ("operator = \"list\"", r#"Invalid operator policy: "list""#),
        ("operator {}", r#"Invalid operator policy: write operator = "read""#),
        ("mesh = \"all\"", r#"Invalid mesh policy: "all""#),
        ("partition \"a\" {}", r#"Invalid rules: "partition" is not supported; Consul 1.8 has no such rules"#),
        (r#"keys "x" { policy = "deny" }"#, r#"Invalid rules: "keys" is unknown"#),
        (r#"key "x" {"#, "Failed to parse ACL rules: At 1:11: object expected closing RBRACE got: EOF"),
    ] {
        assert_eq!(Rules::parse(text, 0), Err(RulesError(why.to_owned())), "{text}");
    }
    for (resource, access, why) in [
        ("tenant", "read", r#"Invalid ACL resource requested: "tenant""#),
        ("node", "list", "Invalid access level for node resource: list"),
        ("key", "", "Invalid access level for key resource: "),
    ] {
        assert_eq!(Question::parse(resource, access, "x"), Err(RulesError(why.to_owned())));
    }
}

/// The rules are in a restored archive. Consul 1.8.7 takes all of them, and then `a` and `x/y` can be written.
#[test]
fn words_that_consul_ignores_cost_a_stored_policy_nothing_else() {
    const WRITE: &str = r#"key_prefix "" { policy = "write" }"#;
    let allowed = |text: &str, syntax| {
        let rules = Rules::parse_stored(text, syntax).unwrap_or_else(|why| panic!("{text}: {why}"));
        let policies = vec![Arc::new(rules)];
        RuleAuthorizer::new(&TokenRules { policies, ..<_>::default() }, "dc1", Deny)
    };
    for more in [
        r#"acl_prefix "" { policy = "deny" }"#,
        r#"keys "a" { policy = "deny" }"#,
        r#"key "b" { policy = "write" description = "c" intentions = "read" }"#,
        r#"namespace_prefix "" { key_prefix "" { policy = "read" } }"#,
        "mesh = \"write\" peering {} comment = 3 a.b = [1] key = [] node {}",
        r#"node { policy = "read" }"#,
    ] {
        let judge = allowed(&format!("{WRITE} {more}"), 0);
        assert!(ask(&judge, "key write a") && ask(&judge, "key write x/y"), "{more}");
    }
    let old = allowed(r#"key "" { policy = "write" } acl = "write" key_prefix "x" { policy = "deny" }"#, 1);
    assert!(ask(&old, "key write x/y"));
    // Without a name, the rule is for the name `policy`.
    let unnamed = allowed(&format!("{WRITE} key_prefix {{ policy = \"deny\" }}"), 0);
    assert!(ask(&unnamed, "key write a") && !ask(&unnamed, "key read policy"));
    // Consul Enterprise would restrict these rights.
    let checked = allowed(r#"key_prefix "" { policy = "write" sentinel { code = "x" } }"#, 0);
    assert!(ask(&checked, "key read a") && !ask(&checked, "key write a"));
    let tenant = Rules::parse_stored(r#"namespace "default" { key "a" { policy = "deny" } }"#, 0);
    assert!(tenant.unwrap_err().to_string().contains("is not supported"));
}

#[test]
fn only_unrestricted_tokens_need_no_filter() {
    const MANAGEMENT: &str = r#"
        acl = "write" keyring = "write" operator = "write"
        agent_prefix "" { policy = "write" } event_prefix "" { policy = "write" } key_prefix "" { policy = "write" }
        node_prefix "" { policy = "write" } query_prefix "" { policy = "write" } session_prefix "" { policy = "write" }
        service_prefix "" { policy = "write" intentions = "write" }"#;
    assert!(judge(&[MANAGEMENT], Deny).allows_all());
    assert!(judge(&[r#"acl = "write""#], Allow).allows_all());
    assert!(!judge(&[MANAGEMENT, r#"key "x" { policy = "read" }"#], Deny).allows_all());
    assert!(!judge(&[MANAGEMENT, r#"service "x" { policy = "write" intentions = "read" }"#], Deny).allows_all());
    assert!(!judge(&[&MANAGEMENT.replace("operator = \"write\"", "")], Deny).allows_all());
    assert!(!judge(&[""], Allow).allows_all(), "ACLs are closed by default");
}

/// A rule of a random policy.
#[derive(Clone, Debug)]
struct One {
    policy: usize,
    is_prefix: bool,
    name: String,
    verdict: &'static str,
}

/// A simple implementation, which reads all rules for every question. It selects the most exact ones. Among these, a
/// denial takes precedence, and otherwise the rule that allows most.
fn simply(rules: &[One], name: &str, needed: usize, default: AclDefault) -> bool {
    let fits = |rule: &&One| if rule.is_prefix { name.starts_with(&rule.name) } else { name == rule.name };
    let weight = |rule: &One| (!rule.is_prefix, rule.name.len());
    let Some(best) = rules.iter().filter(fits).map(weight).max() else { return default == Allow };
    let level = |rule: &One| ["deny", "read", "list", "write"].iter().position(|word| *word == rule.verdict).unwrap();
    let levels: Vec<_> = rules.iter().filter(fits).filter(|rule| weight(rule) == best).map(level).collect();
    !levels.contains(&0) && levels.iter().any(|level| *level >= needed)
}

/// Returns all names of up to four letters. Rules never contain the last letter, so there are names without a rule
/// below every prefix.
fn names() -> Vec<String> {
    let mut all = vec![String::new()];
    let mut begin = 0;
    for _ in 0..4 {
        let end = all.len();
        for at in begin..end {
            all.extend(["a", "b", "c"].map(|letter| format!("{}{letter}", all[at])));
        }
        begin = end;
    }
    all
}

proptest! {
    #[test]
    fn random_rules_match_a_simple_implementation(
        rules in vec(
            (0..3_usize, any::<bool>(), "[ab]{0,3}", select(vec!["deny", "read", "list", "write", "write", "write"]))
                .prop_map(|(policy, is_prefix, name, verdict)| One { policy, is_prefix, name, verdict }),
            0..12,
        ),
        default in select(vec![Allow, Deny]),
    ) {
        let texts: Vec<String> = (0..3).map(|policy| {
            rules.iter().filter(|rule| rule.policy == policy).map(|rule| {
                let word = if rule.is_prefix { "key_prefix" } else { "key" };
                format!("{word} {:?} {{ policy = {:?} }}\n", rule.name, rule.verdict)
            }).collect()
        }).collect();
        let judge = judge(&texts.iter().map(String::as_str).collect::<Vec<_>>(), default);
        let names = names();
        for name in &names {
            for (access, needed) in [("read", 1), ("list", 2), ("write", 3)] {
                let answer = ask(&judge, &format!("key {access} {name}"));
                prop_assert_eq!(answer, simply(&rules, name, needed, default), "{} {}", access, name);
            }
            if name.len() < 4 {
                let all = names.iter().filter(|one| one.starts_with(name.as_str()));
                let writes = all.clone().all(|one| simply(&rules, one, 3, default));
                prop_assert_eq!(ask(&judge, &format!("key write-prefix {name}")), writes, "{}", name);
            }
        }
    }
}

#[test]
fn no_spelling_of_a_name_gets_past_a_rule() {
    let all = |kind: &str, rule: &str| format!(r#"{kind}_prefix "" {{ policy = "write" }} {rule}"#);
    let intentions = r#"service_prefix "" { policy = "write" intentions = "write" } service "db" { policy = "deny" }"#;
    // The columns are: the policy, what is allowed, and what is refused.
    for (policy, allowed, refused) in [
        (all("service", r#"service "web" {policy="deny"}"#), "service write API", "service write WEB,service read Web"),
        (
            all("service", r#"service "Web" {policy="deny"}"#),
            "service write api",
            "service write web,service write WEB",
        ),
        (all("service", r#"service "shop" {policy="read"}"#), "service read SHOP", "service write SHOP"),
        (all("service", r#"service_prefix "k" {policy="deny"}"#), "service write a", "service write \u{212a}afka"),
        (all("service", r#"service_prefix "Pay" {policy="deny"}"#), "service write pa", "service write pay-1"),
        (intentions.to_owned(), "intention write API", "intention write DB,intention read Db"),
        (r#"service "WEB" {policy="write"}"#.to_owned(), "service read WEB", "service write WEB,intention read WEB"),
        (
            r#"service "Web" {policy="write"} service "web" {policy="write"}"#.to_owned(),
            "service write Web",
            "service write WEB",
        ),
        (all("node", r#"node "pi" {policy="read"}"#), "node read PI", "node write PI"),
        (all("session", r#"session "pi" {policy="deny"}"#), "session write Other", "session write Pi"),
        (all("query", r#"query "db" {policy="deny"}"#), "query write Other", "query write DB"),
        (all("key", r#"key "a" {policy="deny"}"#), "key write A", "key write a"),
    ] {
        let judge = judge(&[&policy], Deny);
        assert!(ask(&judge, allowed), "{policy}: {allowed}");
        refused.split(',').for_each(|question| assert!(!ask(&judge, question), "{policy}: {question}"));
    }
    let judge = judge(&[r#"service "Web" {policy="deny"} service "Api" {policy="write"}"#], Allow);
    let decision = judge.explain(Question::Touch(Access::Write, Resource::Service("WEB")));
    assert_eq!(decision.rule, r#"service "Web" { policy = "deny" }"#);
    assert!(judge.is_by_default(Question::Touch(Access::Write, Resource::Service("Api"))));
}

#[test]
fn the_transition_policy_stands_for_the_default_allow() {
    let own = r#"service_prefix "" {policy="read"} service "web" {policy="write"}"#;
    let transition = r#"service_prefix "" {policy="write" intentions="write"}"#;
    let policies = [(own, "own"), (transition, TRANSITION_POLICY)];
    let policies = policies.map(|(rules, name)| Arc::new(Rules::parse(rules, 0).unwrap().named(name)));
    let parts = TokenRules { policies: policies.into(), ..<_>::default() };
    let [before, after] = [Allow, Deny].map(|default| RuleAuthorizer::new(&parts, "dc1", default));
    for (resource, access, name, stays) in [
        ("service", "write", "web", true),
        ("service", "read", "new", true),
        ("service", "write", "new", false),
        ("intention", "write", "new", false),
        ("key", "read", "a", false),
    ] {
        let question = Question::parse(resource, access, name).unwrap();
        assert!(question.ask(&before), "{question:?}");
        assert_eq!(before.is_by_default(question), !stays, "{question:?}");
        assert_eq!(question.ask(&after), stays, "{question:?}");
    }
}

#[test]
fn mesh_and_peering_follow_the_operator_unless_they_have_a_rule() {
    for (text, allowed) in [
        (r#"operator = "write""#, [true, true, true]),
        (r#"mesh = "write""#, [true, false, false]),
        (r#"operator = "write" mesh = "read""#, [false, true, true]),
        (r#"operator = "read" peering = "write""#, [false, true, false]),
    ] {
        let policies = vec![Arc::new(Rules::parse(text, 0).unwrap())];
        let judge = RuleAuthorizer::new(&TokenRules { policies, ..<_>::default() }, "dc1", Deny);
        assert_eq!(
            ["mesh write x", "peering write x", "operator write x"].map(|it| ask(&judge, it)),
            allowed,
            "{text}"
        );
    }
}

#[test]
fn templated_policies_give_their_rules_in_their_datacenters() {
    use agent_base::{acl_template::TEMPLATES, model::AclTemplatedPolicy};
    for template in TEMPLATES {
        let rules = template.rules(if template.needs_name() { "web" } else { "" }).unwrap();
        assert!(Rules::parse(&rules, 0).is_ok(), "{}", template.name);
    }
    let templates: Vec<AclTemplatedPolicy> = serde_json::from_value(serde_json::json!([
        {"TemplateName": "builtin/service", "TemplateVariables": {"Name": "web"}},
        {"TemplateName": "builtin/node", "TemplateVariables": {"name": "n1"}, "Datacenters": ["dc2"]},
        {"TemplateName": "builtin/node", "TemplateVariables": {"Name": "a\" { policy = \"read\" } acl = \"write\" node \"b"}},
        {"TemplateName": "builtin/later"},
    ]))
    .unwrap();
    let parts = TokenRules { templates, ..<_>::default() };
    for (datacenter, writes_node) in [("dc1", false), ("dc2", true)] {
        let judge = RuleAuthorizer::new(&parts, datacenter, Deny);
        let answers =
            ["service write web", "service write db", "node write n1", "acl read x"].map(|it| ask(&judge, it));
        assert_eq!(answers, [true, false, writes_node, false]);
    }
}
