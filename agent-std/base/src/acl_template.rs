//! Templated policies: built-in rules that a token or role gets by the name of a template, as in Consul since 1.17.

/// A built-in template.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Template {
    /// Its name, which begins with `builtin/`.
    pub name: &'static str,
    /// Consul's UUID for it. It is only part of hashes.
    pub id: &'static str,
    /// What it is for.
    pub description: &'static str,
    /// Its rules. `{{.Name}}` stands for the name of a service or node.
    pub text: &'static str,
}

/// The only variable of templates.
const VARIABLE: &str = "{{.Name}}";

/// All templates, ordered by name.
pub const TEMPLATES: [Template; 6] = [
    Template {
        name: "builtin/api-gateway",
        id: "00000000-0000-0000-0000-000000000008",
        description: "For an API gateway: it can register itself, and read the catalog and the mesh's settings.",
        text: r#"mesh = "read"
node_prefix "" { policy = "read" }
service_prefix "" { policy = "read" }
service "{{.Name}}" { policy = "write" }
"#,
    },
    Template {
        name: "builtin/dns",
        id: "00000000-0000-0000-0000-000000000005",
        description: "For DNS: it can read all nodes, services and prepared queries.",
        text: r#"node_prefix "" { policy = "read" }
service_prefix "" { policy = "read" }
query_prefix "" { policy = "read" }
"#,
    },
    Template {
        name: "builtin/node",
        id: "00000000-0000-0000-0000-000000000004",
        description: "For an agent: it can register its node, and read all services.",
        text: r#"node "{{.Name}}" { policy = "write" }
service_prefix "" { policy = "read" }
"#,
    },
    Template {
        name: "builtin/nomad-client",
        id: "00000000-0000-0000-0000-000000000009",
        description: "For a client of Nomad: it can register any service, and read agents, nodes and keys.",
        text: r#"agent_prefix "" { policy = "read" }
node_prefix "" { policy = "read" }
service_prefix "" { policy = "write" }
key_prefix "" { policy = "read" }
"#,
    },
    Template {
        name: "builtin/nomad-server",
        id: "00000000-0000-0000-0000-000000000006",
        description: "For a server of Nomad: it can manage ACLs, register any service, and read agents and nodes.",
        text: r#"acl = "write"
agent_prefix "" { policy = "read" }
node_prefix "" { policy = "read" }
service_prefix "" { policy = "write" }
"#,
    },
    Template {
        name: "builtin/service",
        id: "00000000-0000-0000-0000-000000000003",
        description: "For a service: it can register itself and its sidecar, and read all nodes and services.",
        text: r#"service "{{.Name}}" { policy = "write" }
service "{{.Name}}-sidecar-proxy" { policy = "write" }
service_prefix "" { policy = "read" }
node_prefix "" { policy = "read" }
"#,
    },
];

impl Template {
    /// Returns the template with this name.
    pub fn named(name: &str) -> Option<&'static Template> {
        TEMPLATES.iter().find(|template| template.name == name)
    }

    /// Whether it needs the name of a service or node.
    pub fn needs_name(&self) -> bool {
        self.text.contains(VARIABLE)
    }

    /// Returns its rules for `name`, which is empty if the template needs none.
    ///
    /// # Errors
    /// The name is missing, invalid or not needed.
    pub fn rules(&self, name: &str) -> Result<String, String> {
        let template = self.name;
        match (self.needs_name(), name) {
            (true, "") => Err(format!("the templated policy {template:?} needs the variable Name")),
            (true, _) if !is_identity(name) => Err(format!(
                "the templated policy {template:?} has the invalid Name {name:?}: use lower-case letters, digits, \
                 and between them '-' and '_'"
            )),
            (false, _) if !name.is_empty() => Err(format!("the templated policy {template:?} has no variables")),
            _ => Ok(self.text.replace(VARIABLE, name)),
        }
    }
}

/// Whether a service or node can have this name in an identity or a templated policy. The rule is Consul's.
pub fn is_identity(name: &str) -> bool {
    let is_edge = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    name.len() <= 256
        && name.bytes().all(|byte| is_edge(byte) || matches!(byte, b'-' | b'_'))
        && name.bytes().next().is_some_and(is_edge)
        && name.bytes().last().is_some_and(is_edge)
}
