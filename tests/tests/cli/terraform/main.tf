# Every resource and data source of the provider that Lictor supports. The provider compares responses with this file, so
# it spells out the defaults that Consul returns, such as `precedence` and `TransparentProxy`.

terraform {
  required_providers {
    consul = { source = "hashicorp/consul" }
  }
}

# 1 creates the resources, and 2 changes them.
variable "round" { type = number }
variable "issuer" { type = string }

locals {
  text = "round-${var.round}"
  meta = { round = local.text }
}

# ACLs

resource "consul_acl_policy" "app" {
  name        = "app"
  description = local.text
  datacenters = ["dc2", "dc1"]
  rules       = "key_prefix \"${local.text}/\" { policy = \"read\" }"
}

resource "consul_acl_role" "app" {
  name        = "app"
  description = local.text
  policies    = [consul_acl_policy.app.id]
  service_identities { service_name = "web" }
  node_identities {
    node_name  = "printer"
    datacenter = "dc1"
  }
  templated_policies {
    template_name = "builtin/service"
    template_variables { name = "api" }
  }
}

resource "consul_acl_token" "app" {
  description = local.text
  policies    = [consul_acl_policy.app.name]
  roles       = [consul_acl_role.app.name]
  service_identities {
    service_name = "web"
    datacenters  = ["dc1"]
  }
  templated_policies { template_name = "builtin/dns" }
}

resource "consul_acl_role" "attached" {
  name = "attached"
  lifecycle { ignore_changes = [policies] }
}

resource "consul_acl_token" "attached" {
  count = 2
  lifecycle { ignore_changes = [policies, roles] }
}

resource "consul_acl_role_policy_attachment" "app" {
  role_id = consul_acl_role.attached.id
  policy  = consul_acl_policy.app.name
}

resource "consul_acl_token_policy_attachment" "app" {
  token_id = consul_acl_token.attached[0].id
  policy   = consul_acl_policy.app.name
}

resource "consul_acl_token_role_attachment" "app" {
  token_id = consul_acl_token.attached[1].id
  role     = consul_acl_role.app.name
}

resource "consul_acl_auth_method" "jobs" {
  name           = "jobs"
  type           = "jwt"
  display_name   = local.text
  max_token_ttl  = "5m"
  token_locality = "local"
  config_json = jsonencode({
    JWKSURL          = "${var.issuer}/keys"
    JWTSupportedAlgs = ["ES256"]
    BoundAudiences   = ["lictor"]
    ClaimMappings    = { job = "job" }
  })
}

resource "consul_acl_binding_rule" "jobs" {
  auth_method = consul_acl_auth_method.jobs.name
  description = local.text
  selector    = "value.job != admin"
  bind_type   = "templated-policy"
  bind_name   = "builtin/service"
  bind_vars { name = "$${value.job}" }
}

# Catalog, keys and servers

resource "consul_node" "printer" {
  name    = "printer"
  address = "127.0.0.9"
  meta    = local.meta
}

resource "consul_service" "printing" {
  name    = "printing"
  node    = consul_node.printer.name
  port    = 631
  tags    = ["z", local.text]
  meta    = local.meta
  weights = { passing = 3, warning = 2 }
  check {
    check_id = "printing"
    name     = "printing"
    status   = "passing"
    http     = "http://127.0.0.9:631/"
    interval = "5s"
    timeout  = "1s"
    header {
      name  = "Accept"
      value = ["text/html"]
    }
  }
}

resource "consul_agent_service" "local" {
  name    = "local"
  address = "127.0.0.1"
  port    = 80
  tags    = ["z", local.text]
}

resource "consul_catalog_entry" "scanner" {
  node    = "scanner"
  address = "127.0.0.10"
  service {
    id   = "scanning"
    name = "scanning"
    tags = [local.text]
  }
}

resource "consul_keys" "app" {
  key {
    path   = "app/round"
    value  = local.text
    flags  = 7
    delete = true
  }
}

resource "consul_key_prefix" "shop" {
  path_prefix = "shop/"
  subkeys     = { (local.text) = "yes", "db/port" = "5432", empty = "" }
}

resource "consul_prepared_query" "near" {
  name         = "near-"
  service      = "$${match(1)}"
  near         = "_agent"
  only_passing = true
  tags         = ["z", "!${local.text}"]
  node_meta    = local.meta
  dns { ttl = "30s" }
  template {
    type   = "name_prefix_match"
    regexp = "^near-(.*)$"
  }
  failover {
    targets { datacenter = "dc3" }
    targets { datacenter = "dc2" }
  }
}

resource "consul_autopilot_config" "all" {
  last_contact_threshold = "${var.round}s"
  max_trailing_logs      = 500
}

# Service mesh

resource "consul_certificate_authority" "mesh" {
  connect_provider = "consul"
  config_json      = jsonencode({ LeafCertTTL = "${24 * var.round}h", IntermediateCertTTL = "8760h" })
}

resource "consul_intention" "cache" {
  source_name      = "web"
  destination_name = "cache"
  action           = "allow"
  description      = local.text
  meta             = local.meta
}

resource "consul_config_entry_service_intentions" "db" {
  name = "db"
  meta = local.meta
  dynamic "sources" {
    for_each = var.round == 1 ? ["web", "api", "job", "*"] : ["job", "web", "api", "*"]
    content {
      name       = sources.value
      action     = sources.value == "web" ? "allow" : "deny"
      precedence = sources.value == "*" ? 8 : 9
      type       = "consul"
    }
  }
}

resource "consul_config_entry_service_defaults" "web" {
  name     = "web"
  protocol = "http"
  meta     = local.meta
  mesh_gateway { mode = "local" }
  transparent_proxy {
    outbound_listener_port = 0
    dialed_directly        = false
  }
  expose {
    checks = true
    paths {
      path            = "/metrics"
      local_path_port = 8080
      listener_port   = 21500
      protocol        = "http"
    }
  }
}

resource "consul_config_entry_service_resolver" "web" {
  name            = consul_config_entry_service_defaults.web.name
  connect_timeout = "${var.round}s"
  request_timeout = "0s"
  default_subset  = "v1"
  subsets {
    name         = "v1"
    filter       = "Service.Meta.version == v1"
    only_passing = true
  }
  failover {
    subset_name = "*"
    datacenters = ["dc3", "dc2"]
  }
}

resource "consul_config_entry_service_splitter" "web" {
  name = consul_config_entry_service_resolver.web.name
  splits {
    weight         = 100 - var.round
    service        = "web"
    service_subset = "v1"
  }
  splits {
    weight  = var.round
    service = "api"
  }
}

resource "consul_config_entry_service_router" "web" {
  name = consul_config_entry_service_defaults.web.name
  routes {
    match {
      http {
        path_prefix = "/${local.text}"
        methods     = ["PUT", "GET"]
        header {
          name    = "x-debug"
          present = true
        }
      }
    }
    destination {
      service         = "admin"
      request_timeout = "5s"
      num_retries     = 2
    }
  }
}

resource "consul_config_entry" "all" {
  for_each = {
    proxy-defaults      = { Config = { protocol = "http", limit = 1.5 }, TransparentProxy = {}, AccessLogs = {} }
    service-defaults    = { Protocol = "http", TransparentProxy = {} }
    service-resolver    = { Redirect = { Service = "web", Datacenter = "dc2" }, LoadBalancer = {} }
    service-splitter    = { Splits = [{ Weight = 99.9 }, { Weight = 0.1, Service = "api" }] }
    service-router      = { Routes = [{ Match = { HTTP = { Methods = ["GET"] } }, Destination = { Partition = "default" } }] }
    service-intentions  = { Sources = [for name in ["web", "api"] : { Name = name, Action = "deny", Precedence = 9, Type = "consul" }] }
    ingress-gateway     = { TLS = { Enabled = true }, Listeners = [{ Port = 80, Protocol = "http", Services = [{ Name = "*" }] }] }
    terminating-gateway = { Services = [{ Name = "printing", SNI = "printer" }, { Name = "billing" }] }
  }
  kind        = each.key
  name        = each.key == "proxy-defaults" ? "global" : "shop"
  config_json = jsonencode(merge(each.value, { Meta = local.meta }))
}

# Data sources, except deprecated ones

data "consul_acl_auth_method" "jobs" { name = consul_acl_auth_method.jobs.name }
data "consul_acl_policy" "app" { name = consul_acl_policy.app.name }
data "consul_acl_role" "app" { name = consul_acl_role.app.name }
data "consul_acl_token" "app" { accessor_id = consul_acl_token.app.id }
data "consul_acl_token_secret_id" "app" { accessor_id = consul_acl_token.app.id }
data "consul_agent_config" "own" {}
data "consul_autopilot_health" "all" {}
data "consul_datacenters" "all" {}
data "consul_key_prefix" "shop" { path_prefix = consul_key_prefix.shop.path_prefix }
data "consul_nodes" "all" {}
data "consul_service" "printing" { name = consul_service.printing.name }
data "consul_service_health" "printing" { name = consul_service.printing.name }
data "consul_services" "all" {}

data "consul_config_entry" "web" {
  kind = "service-defaults"
  name = consul_config_entry_service_defaults.web.name
}

data "consul_keys" "shop" {
  key {
    name = "port"
    path = "${consul_key_prefix.shop.path_prefix}db/port"
  }
}
