//! `acl on-call`: creates a token for whoever is on call.

use agent_base::{feature::Feature, text::one_line};
use clap::ArgMatches;
use serde_json::{Value, json};

use crate::cli::{
    CommandKind, Spec,
    client::{Client, ClientError, text},
    context::{Context, Outcome, single},
    flags, qr_code,
};

pub(crate) const SPEC: Spec = Spec {
    path: "acl on-call",
    synopsis: "Creates a token for whoever is on call",
    usage: "[options] NAME",
    about: "Creates a token for the person NAME. It reads nodes, services, their health and their history, silences \
            alerts, and identifies and restarts boards. It can do nothing else. Each call creates another token, with \
            the policy lictor-on-call. The command needs acl:write.\n\n\
            If the web UI has an address for other machines, it also prints a QR code, with which a phone logs in.\n\n\
            $ {cmd} acl on-call alice",
    kind: CommandKind::Leaf { flags: |command| flags::http_and_cluster(command).arg(flags::format()), run },
    ours: true,
};

const POLICY: &str = "lictor-on-call";
/// The denials also hold while `acl.default_policy` is `allow`. That of `operator` includes the mesh.
const RULES: &str = r#"node_prefix "" { policy = "read" }
service_prefix "" { policy = "read", intentions = "deny" }
on_call = "write"

acl = "deny"
keyring = "deny"
operator = "deny"
agent_prefix "" { policy = "deny" }
event_prefix "" { policy = "deny" }
key_prefix "" { policy = "deny" }
query_prefix "" { policy = "deny" }
session_prefix "" { policy = "deny" }
"#;

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let name = single(&flags::values(matches, "args"), "Missing NAME argument: say whose token it is")?;
    let wants_json = flags::wants_json(matches)?;
    if name.trim().is_empty() {
        return Err("NAME is empty: say whose token it is".into());
    }
    let client = Client::for_cluster(context, matches)?;
    for server in client.members()?.iter().filter(|member| member.is_server() && !member.has_left()) {
        Feature::ON_CALL.require(&server.name, server.peer()).map_err(|why| format!("No token was created: {why}"))?;
    }
    let policy = policy(&client).map_err(|error| format!("Error creating the policy {POLICY}: {error}"))?;
    if text(&policy, "Rules") != RULES {
        context.complain(&format!("Warning: somebody has changed the policy {POLICY}, and the token gets those rules"));
    }
    let token = json!({ "Description": format!("on call: {name}"), "Policies": [{ "ID": policy["ID"] }] });
    let token =
        client.put_object("/v1/acl/token", &token).map_err(|error| format!("Error creating the token: {error}"))?;
    if wants_json {
        return flags::print_json(context, &token);
    }
    context.say(&format!(
        "{} logs in to the web UI with this secret:\n\n    {}\n\nTo revoke it:\n\n    {} acl token delete -id={}",
        one_line(&name),
        text(&token, "SecretID"),
        context.product.command(),
        text(&token, "AccessorID"),
    ));
    offer_link(context, &client, text(&token, "SecretID"));
    Ok(())
}

/// Prints a link that logs in, and its QR code. Browsers send no fragment to a server, so the secret reaches no log.
fn offer_link(context: &mut Context<'_>, client: &Client, secret: &str) {
    let alerts = match client.read("/v1/internal/ui/list/alerts", &[]) {
        Ok(alerts) => alerts,
        Err(error) => return context.complain(&format!("Warning: there is no link for a phone: {error}")),
    };
    let Some(start) = alerts["Own"]["Link"].as_str() else {
        let command = context.product.command();
        return context.say(&format!(
            "\nFor a QR code that logs in, the web UI needs an address: run `sudo {command} setup -lan`, or set lictor.ui_url."
        ));
    };
    let link = format!("{}#token={secret}", one_line(start));
    context.say(&format!("\nOn a phone, scan this code, or open its link. Both contain the secret:\n\n    {link}\n"));
    if let Some(code) = qr_code::draw(&link, context.terminal.has_colours) {
        context.say(&code);
    }
}

/// Returns the policy, and creates it if it is missing.
fn policy(client: &Client) -> Result<Value, ClientError> {
    let all: Vec<Value> = client.list("/v1/acl/policies", &[])?;
    match all.iter().find(|policy| text(policy, "Name") == POLICY) {
        Some(known) => client.read(&format!("/v1/acl/policy/{}", text(known, "ID")), &[]),
        None => {
            let description = "Reads health and history, silences alerts, identifies and restarts boards";
            client.put_object("/v1/acl/policy", &json!({ "Name": POLICY, "Description": description, "Rules": RULES }))
        }
    }
}
