//! Formats ACL objects as readable text, as Consul does.

use std::fmt::{Display, Write as _};

use agent_base::text::hex;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::Value;

use crate::cli::client::text;

/// Lines of the form `Name:  value`.
struct Sheet {
    text: String,
    /// Written at the start of every line.
    indent: &'static str,
    /// The column at which values start.
    column: usize,
    with_meta: bool,
}

impl Sheet {
    fn new(column: usize, with_meta: bool) -> Self {
        Sheet { text: String::new(), indent: "", column, with_meta }
    }

    /// Creates the text of a list entry, below its title.
    fn entry(title: &str, column: usize, with_meta: bool) -> Self {
        Sheet { text: format!("{title}:\n"), indent: "   ", column, with_meta }
    }

    fn line(&mut self, name: &str, value: impl Display) {
        let _ = writeln!(self.text, "{}{:column$}{value}", self.indent, format!("{name}:"), column = self.column);
    }

    /// Adds a field that is always shown.
    fn field(&mut self, of: &Value, name: &str) {
        self.line(name, text(of, name));
    }

    /// Adds a field, unless it is empty.
    fn optional(&mut self, of: &Value, name: &str, field: &str) {
        if !text(of, field).is_empty() {
            self.line(name, text(of, field));
        }
    }

    fn time(&mut self, of: &Value, name: &str, field: &str) {
        if let Some(time) = of[field].as_str() {
            // This is Go's format for times. Times that are not in UTC are shown as they are.
            let utc = time.strip_suffix('Z').map(|time| time.replacen('T', " ", 1) + " +0000 UTC");
            self.line(name, utc.as_deref().unwrap_or(time));
        }
    }

    fn meta(&mut self, of: &Value) {
        if !self.with_meta {
            return;
        }
        if let Some(hash) = of["Hash"].as_str() {
            let hash = STANDARD.decode(hash).unwrap_or_default();
            self.line("Hash", hex(&hash));
        }
        self.line("Create Index", &of["CreateIndex"]);
        self.line("Modify Index", &of["ModifyIndex"]);
    }

    /// Adds a list below its title, unless it is empty.
    fn list(&mut self, title: &str, of: &Value, entry: impl Fn(&Value) -> String) {
        let entries = of.as_array().map(Vec::as_slice).unwrap_or_default();
        if !entries.is_empty() {
            let _ = writeln!(self.text, "{}{title}:", self.indent);
        }
        for one in entries {
            let _ = writeln!(self.text, "{}   {}", self.indent, entry(one));
        }
    }

    /// Adds the policies, roles and identities of a token or role.
    fn links(&mut self, of: &Value) {
        let link = |link: &Value| format!("{} - {}", text(link, "ID"), text(link, "Name"));
        self.list("Policies", &of["Policies"], link);
        self.list("Roles", &of["Roles"], link);
        self.list("Service Identities", &of["ServiceIdentities"], |one| {
            let datacenters = datacenters(one);
            let datacenters = if datacenters.is_empty() { "all" } else { &datacenters };
            format!("{} (Datacenters: {datacenters})", text(one, "ServiceName"))
        });
        self.list("Node Identities", &of["NodeIdentities"], |one| {
            format!("{} (Datacenter: {})", text(one, "NodeName"), text(one, "Datacenter"))
        });
        self.list("Templated Policies", &of["TemplatedPolicies"], |one| {
            let name = one["TemplateVariables"]["Name"].as_str().map(|name| format!("Name: {name}, "));
            let datacenters = Some(datacenters(one)).filter(|all| !all.is_empty()).unwrap_or_else(|| "all".into());
            format!("{} ({}Datacenters: {datacenters})", text(one, "TemplateName"), name.unwrap_or_default())
        });
    }
}

fn datacenters(of: &Value) -> String {
    let names = of["Datacenters"].as_array().map(Vec::as_slice).unwrap_or_default();
    names.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(", ")
}

pub(super) fn policy(policy: &Value, with_meta: bool) -> String {
    let mut sheet = Sheet::new(14, with_meta);
    sheet.field(policy, "ID");
    sheet.field(policy, "Name");
    sheet.field(policy, "Description");
    sheet.line("Datacenters", datacenters(policy));
    sheet.meta(policy);
    sheet.text + "Rules:\n" + text(policy, "Rules")
}

pub(super) fn policy_entry(policy: &Value, with_meta: bool) -> String {
    let mut sheet = Sheet::entry(text(policy, "Name"), 14, with_meta);
    sheet.field(policy, "ID");
    sheet.field(policy, "Description");
    sheet.line("Datacenters", datacenters(policy));
    sheet.meta(policy);
    sheet.text
}

pub(super) fn role(role: &Value, with_meta: bool) -> String {
    let mut sheet = Sheet::new(14, with_meta);
    sheet.field(role, "ID");
    sheet.field(role, "Name");
    sheet.field(role, "Description");
    sheet.meta(role);
    sheet.links(role);
    sheet.text
}

pub(super) fn role_entry(role: &Value, with_meta: bool) -> String {
    let mut sheet = Sheet::entry(text(role, "Name"), 14, with_meta);
    sheet.field(role, "ID");
    sheet.field(role, "Description");
    sheet.meta(role);
    sheet.links(role);
    sheet.text
}

/// Formats a token. Lists do not show its secret.
pub(super) fn token(token: &Value, is_entry: bool, with_meta: bool) -> String {
    let mut sheet = Sheet::new(18, with_meta);
    sheet.field(token, "AccessorID");
    if !is_entry {
        sheet.field(token, "SecretID");
    }
    sheet.field(token, "Description");
    sheet.line("Local", token["Local"] == true);
    sheet.optional(token, "Auth Method", "AuthMethod");
    sheet.time(token, "Create Time", "CreateTime");
    sheet.time(token, "Expiration Time", "ExpirationTime");
    if is_entry {
        sheet.line("Legacy", token["Legacy"] == true);
    }
    sheet.meta(token);
    sheet.links(token);
    match text(token, "Rules") {
        "" => sheet.text,
        rules => sheet.text + "Rules:\n" + rules + "\n",
    }
}

/// Formats what `-expanded` adds to a token. It is empty without that flag.
pub(super) fn expansion(token: &Value) -> String {
    let Some(policies) = token["ExpandedPolicies"].as_array() else { return String::new() };
    let roles = token["ExpandedRoles"].as_array().into_iter().flatten();
    let mut shown: String = roles.map(|role| format!("\nRole {}", role_entry(role, false))).collect();
    for policy in policies {
        let only = Some(datacenters(policy)).filter(|all| !all.is_empty()).map(|all| format!(" (only in {all})"));
        let _ = writeln!(shown, "\nRules of {}{}:", text(policy, "Name"), only.unwrap_or_default());
        text(policy, "Rules").trim().lines().for_each(|line| shown.extend(["   ", line, "\n"]));
    }
    let mut sheet = Sheet::new(19, false);
    sheet.optional(token, "Resolved By Agent", "ResolvedByAgent");
    sheet.optional(token, "Default Policy", "AgentACLDefaultPolicy");
    sheet.optional(token, "Down Policy", "AgentACLDownPolicy");
    shown + "\n" + &sheet.text
}

pub(super) fn auth_method(method: &Value, with_meta: bool) -> String {
    let mut sheet = Sheet::new(15, with_meta);
    sheet.field(method, "Name");
    sheet.field(method, "Type");
    sheet.optional(method, "DisplayName", "DisplayName");
    sheet.field(method, "Description");
    if text(method, "MaxTokenTTL") != "0s" {
        sheet.optional(method, "MaxTokenTTL", "MaxTokenTTL");
    }
    sheet.optional(method, "TokenLocality", "TokenLocality");
    sheet.meta(method);
    sheet.text + &format!("Config:\n{:#}", method["Config"])
}

pub(super) fn auth_method_entry(method: &Value, with_meta: bool) -> String {
    let mut sheet = Sheet::entry(text(method, "Name"), 14, with_meta);
    sheet.field(method, "Type");
    sheet.optional(method, "DisplayName", "DisplayName");
    sheet.field(method, "Description");
    sheet.meta(method);
    sheet.text
}

pub(super) fn rule(rule: &Value, is_entry: bool, with_meta: bool) -> String {
    let mut sheet = match is_entry {
        true => Sheet::entry(text(rule, "ID"), 14, with_meta),
        false => Sheet::new(14, with_meta),
    };
    if !is_entry {
        sheet.field(rule, "ID");
    }
    for field in ["AuthMethod", "Description", "BindType", "BindName", "Selector"] {
        sheet.field(rule, field);
    }
    if let Some(name) = rule["BindVars"]["Name"].as_str() {
        sheet.line("BindVars", format!("name={name}"));
    }
    sheet.meta(rule);
    sheet.text
}
