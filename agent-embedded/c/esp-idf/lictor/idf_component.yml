description: Service discovery, health checks and configuration. The board joins a Lictor or Consul cluster.
version: "0.5.0"
license: MIT OR Apache-2.0
dependencies:
  idf: ">=5.5"
