//! Tests of the API over real connections, with a mock cluster and a mock agent.

mod acl;
mod agent;
mod cluster;
mod connection;
mod cross_site;
mod internal;
mod large_answers;
mod mesh;
mod mesh_on;
mod metrics;
mod rights;
mod transport;
