//! Whether somebody tracks the deadlines of a device. Otherwise it would pass for ever.

use agent_base::{listed::NodeView, model::PASSING};
use agent_config::DeviceGateway;

use crate::{Finding, NodeKind, ProblemKind, device, node::has_failed};

/// What a node can do for devices. A device is heard if any gateway with the service works, or the one that has registered it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Gateway {
    /// Whether it answers, and ACLs do not refuse its gateway.
    pub works: bool,
    /// Whether it has the service of a gateway. One without the right to register that still tracks its own devices.
    pub has_service: bool,
}

impl Gateway {
    /// `findings` are those of `node`.
    pub fn of(node: &NodeView<'_>, findings: &[Finding]) -> Self {
        let is_refused = findings.iter().filter_map(|finding| finding.denied.as_ref()).any(|denied| denied.gateway);
        let has_service =
            node.services.iter().any(|service| [service.id(), service.name()] == [DeviceGateway::SERVICE; 2]);
        Gateway { works: !has_failed(node) && !is_refused, has_service }
    }

    /// Returns the name of the gateway that has registered `node`, if that is a device whose check passes.
    pub fn of_passing_device<'a>(node: &NodeView<'a>) -> Option<&'a str> {
        let gateway = Gateway::of_device(node)?;
        node.checks.iter().any(|check| check.id() == device::CHECK && check.status() == PASSING).then_some(gateway)
    }

    /// The same for a device with any status.
    pub fn of_device<'a>(node: &NodeView<'a>) -> Option<&'a str> {
        node.meta?.get(device::GATEWAY).filter(|_| NodeKind::of(node).is_device()).map(String::as_str)
    }
}

impl Finding {
    /// No gateway tracks the device `node`.
    pub fn unheard(node: &str) -> Self {
        let text = "unknown: no gateway for devices works, so a failure of the device would not be noticed";
        Finding::new(ProblemKind::Unheard, node, text)
    }
}
