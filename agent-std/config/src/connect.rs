//! The block `connect` and `default_intention_policy`: the settings of the service mesh.

use std::time::Duration;

use agent_base::ca_config::{CaConfig, check_provider};
use serde_json::Value;

use crate::{
    Keys, duration,
    schema::{
        One, Setting,
        Shape::{self, Bool},
        ignored, key, settings,
    },
    unsupported::ON,
};

/// Settings of the service mesh.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mesh {
    /// Whether this server signs certificates of services and takes intentions. Clients leave that to their servers.
    pub enabled: bool,
    /// `ca_config`: the leader stores this unless the cluster has a configuration of its authority.
    pub ca_config: CaConfig,
    /// `default_intention_policy`: whether a connection is allowed if no intention decides. `None` if it is not set.
    pub allows_by_default: Option<bool>,
    /// After a new root has begun to sign, each certificate is renewed at a random moment within this time.
    pub renewal_spread: Duration,
    /// The setting because of which the mesh is off on this server, although `connect.enabled` is set.
    pub obstacle: Option<MeshObstacle>,
}

/// A setting that the mesh cannot work with. Releases without the mesh have ignored it, so the server must still start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MeshObstacle {
    /// `ca_provider` promises that the key of the authority is kept elsewhere.
    CaProvider,
    /// `ca_config` is invalid.
    CaConfig,
}

impl MeshObstacle {
    /// The name of the setting in the block `connect`.
    pub fn key(self) -> &'static str {
        match self {
            MeshObstacle::CaProvider => "ca_provider",
            MeshObstacle::CaConfig => "ca_config",
        }
    }
}

/// The default of `test_ca_leaf_root_change_spread`, which is Consul's.
const RENEWAL_SPREAD: Duration = Duration::from_secs(30);

settings! {
    /// `connect`, as written.
    pub struct ConnectKeys {
        /// The first configuration of the certificate authority.
        ca_config: Written;
        /// Who has the key of the authority.
        ca_provider: String;
        /// Turns the service mesh on.
        enabled: Option<bool>;
        /// The time within which certificates are renewed after the root has changed.
        test_ca_leaf_root_change_spread: String;
    }
    unused {
        key("enable_mesh_gateway_wan_federation", Bool).warn(ON, "there are no mesh gateways"),
        ignored("enable_serverless_plugin", Bool),
    }
}

/// `ca_config` as it was written. It may contain a private key, which no debug output shows.
#[derive(Clone, Debug, Default)]
pub struct Written(CaConfig);

impl Setting for Written {
    const SHAPE: Shape = Shape::Value;

    fn read(value: &Value, _: Self, _: One<'_>) -> Self {
        // HCL has a list for a block.
        let blocks = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        Written(CaConfig::new(blocks.iter().filter_map(Value::as_object).flat_map(Clone::clone)))
    }
}

/// Checks the settings. `is_primary` says whether the agent is in the primary datacenter.
///
/// Releases without the mesh have started with any value of these settings. So a wrong one causes a warning, and has the
/// effect that lets the fewest calls through.
pub(super) fn resolve(keys: &Keys, (dev, server): (bool, bool), is_primary: bool, warnings: &mut Vec<String>) -> Mesh {
    let connect = &keys.connect;
    let allows_by_default = match keys.default_intention_policy.as_str() {
        "" => None,
        "allow" => Some(true),
        "deny" => Some(false),
        other => {
            warnings.push(format!(
                "default_intention_policy must be \"allow\" or \"deny\", and is {other:?}: \"deny\" applies"
            ));
            Some(false)
        }
    };
    // A mesh of its own would ignore the intentions of the primary datacenter, which promise protection everywhere.
    if server && !is_primary && connect.enabled == Some(true) {
        warnings.push(
            "config key connect.enabled has no effect: the service mesh only works in the primary datacenter"
                .to_owned(),
        );
    }
    let is_wanted = server && is_primary && connect.enabled.unwrap_or(dev);
    let obstacle = is_wanted.then(|| obstacle(connect)).flatten().map(|(obstacle, why)| {
        warnings.push(format!("the service mesh is off because of connect.{}: {why}", obstacle.key()));
        obstacle
    });
    let enabled = is_wanted && obstacle.is_none();
    let ca_config = if enabled { connect.ca_config.0.clone() } else { CaConfig::default() };
    warnings.extend(ca_config.unknown_names().map(|name| format!("config key connect.ca_config.{name} has no effect")));
    let spread = Some(&connect.test_ca_leaf_root_change_spread).filter(|text| !text.is_empty()).and_then(|text| {
        let warning = |why| format!("config key connect.test_ca_leaf_root_change_spread has no effect: {why}");
        duration::parse(text).map_err(|why| warnings.push(warning(why))).ok()
    });
    let renewal_spread = spread.filter(|spread| !spread.is_zero()).unwrap_or(RENEWAL_SPREAD);
    Mesh { enabled, ca_config, allows_by_default, renewal_spread, obstacle }
}

/// Returns the first setting that the mesh cannot work with, and why.
fn obstacle(connect: &ConnectKeys) -> Option<(MeshObstacle, String)> {
    let provider = Some(&connect.ca_provider).filter(|name| !name.is_empty());
    let of_provider = provider.and_then(|name| check_provider(name).err()).map(|why| (MeshObstacle::CaProvider, why));
    of_provider.or_else(|| connect.ca_config.0.check().err().map(|why| (MeshObstacle::CaConfig, why)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::load::Loaded;

    fn read(keys: Value, (dev, server): (bool, bool), is_primary: bool) -> (Mesh, Vec<String>) {
        let mut warnings = Vec::new();
        (resolve(&Loaded::from_json(keys).unwrap().keys, (dev, server), is_primary, &mut warnings), warnings)
    }

    #[test]
    fn servers_of_the_primary_datacenter_have_the_mesh() {
        let on = || json!({"connect": {"enabled": true}});
        let is_on = |keys, role, is_primary| read(keys, role, is_primary).0.enabled;
        assert!(is_on(on(), (false, true), true) && is_on(json!({}), (true, true), true));
        assert!(!is_on(json!({}), (false, true), true) && !is_on(on(), (false, false), true));
        assert!(!is_on(json!({"connect": {"enabled": false}}), (true, true), true));
        let (mesh, warnings) = read(on(), (false, true), false);
        assert!(!mesh.enabled && warnings[0].contains("only works in the primary datacenter"));
    }

    #[test]
    fn a_key_that_should_be_elsewhere_turns_the_mesh_off() {
        let vault = || json!({"connect": {"enabled": true, "ca_provider": "vault", "ca_config": {"token": "xyzzy"}}});
        let (mesh, warnings) = read(vault(), (false, true), true);
        assert_eq!((mesh.enabled, mesh.obstacle), (false, Some(MeshObstacle::CaProvider)));
        assert!(
            warnings[0].contains("off because of connect.ca_provider: CA provider \"vault\" is not"),
            "{warnings:?}"
        );
        // Clients often share a file with their servers, and have no use for the setting.
        assert!(read(vault(), (false, false), true).1.is_empty());
        assert!(!format!("{:?}", Loaded::from_json(vault()).unwrap().keys).contains("xyzzy"));
    }

    #[test]
    fn values_are_checked() {
        let with = |config: Value| json!({"connect": {"enabled": true, "ca_config": config}});
        let mesh = read(with(json!([{"leaf_cert_ttl": "6h"}])), (false, true), true).0;
        assert_eq!(mesh.ca_config.rules().unwrap().leaf_lifetime, Duration::from_secs(6 * 3600));
        for (config, why) in [
            (json!({"leaf_cert_ttl": "1m"}), "connect.ca_config: leaf cert TTL"),
            (json!({"private_key": "/etc/root.key"}), "and not the name of a file"),
        ] {
            let (mesh, warnings) = read(with(config), (false, true), true);
            assert!(!mesh.enabled && mesh.obstacle == Some(MeshObstacle::CaConfig) && warnings[0].contains(why));
        }
        let warnings = read(with(json!({"leaf_cert_tll": "6h", "rotation_period": "6h"})), (false, true), true).1;
        assert_eq!(warnings, ["config key connect.ca_config.leaf_cert_tll has no effect"]);
        let policy = |word: &str| read(json!({"default_intention_policy": word}), (false, false), true);
        assert_eq!(policy("deny").0.allows_by_default, Some(false));
        let (mesh, warnings) = policy("no");
        assert!(mesh.allows_by_default == Some(false) && warnings[0].contains("must be \"allow\" or \"deny\""));
        let (mesh, warnings) = read(json!({"connect": {"test_ca_leaf_root_change_spread": "x"}}), (true, true), true);
        assert!(mesh.enabled && mesh.renewal_spread == RENEWAL_SPREAD && warnings.len() == 1);
    }
}
