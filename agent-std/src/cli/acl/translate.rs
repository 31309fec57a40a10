//! `acl translate-rules`: converts rules from before Consul 1.4 to the current syntax.

use agent_rpc::acl;
use clap::ArgMatches;

use super::{leaf, object_type::TOKEN};
use crate::cli::{
    Spec,
    client::{self, Client},
    context::{Context, Outcome},
    flags, kv,
};

pub(crate) const SPEC: Spec = leaf(
    [
        "acl translate-rules",
        "Translate the legacy rule syntax into the current syntax",
        "[options] TRANSLATE",
        "Translates rules of before Consul 1.4. TRANSLATE is the rules, @file, or - for standard input; or, with a flag, the \
         legacy token that has them.\n\n$ {cmd} acl translate-rules 'key \"\" { policy = \"write\" }'",
    ],
    |command| {
        flags::http_and_server(command).args([
            flags::switch("token-accessor", "TRANSLATE is the accessor id of a legacy token."),
            flags::switch("token-secret", "TRANSLATE is the secret of a legacy token."),
        ])
    },
    run,
);

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::excludes(matches, "token-accessor", &["token-secret"])?;
    let source = match &flags::values(matches, "args")[..] {
        [] => return Err("Error! Missing TRANSLATE argument".into()),
        [one] => one.clone(),
        more => return Err(format!("Error! Too many arguments: expected 1 got {}", more.len()).into()),
    };
    let by_secret = flags::is_on(matches, "token-secret");
    let rules = if by_secret || flags::is_on(matches, "token-accessor") {
        let client = Client::connect(context, matches)?;
        token_rules(context, &client, &source, by_secret)?
    } else {
        text(context, &source).map_err(|why| format!("Error! {why}"))?
    };
    let rules = acl::translate(&rules).map_err(|error| format!("Error translating rules: {error}"))?;
    context.say(&rules);
    Ok(())
}

/// Returns `source` itself, or the content of the file or standard input that it names.
fn text(context: &mut Context<'_>, source: &str) -> Result<String, String> {
    String::from_utf8(kv::data(context, source)?).map_err(|_| "The rules are no UTF-8 text".to_owned())
}

/// Returns the rules of a legacy token. `source` contains its secret or its accessor ID.
pub(super) fn token_rules(
    context: &mut Context<'_>,
    client: &Client,
    source: &str,
    by_secret: bool,
) -> Result<String, String> {
    let name = text(context, source)?;
    let token = if by_secret {
        client.token_of(name.trim())
    } else {
        let id = TOKEN.resolve(client, name.trim()).map_err(|why| format!("Error determining token ID: {why}"))?;
        client.read(&TOKEN.path(&id), &[])
    };
    let token = token.map_err(|error| format!("Error reading token: {error}"))?;
    match client::text(&token, "Rules") {
        "" => Err("Token is not a legacy token with rules".to_owned()),
        rules => Ok(rules.to_owned()),
    }
}
