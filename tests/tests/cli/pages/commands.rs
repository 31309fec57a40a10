//! The commands that the test runs beside those of the pages, or in their place.

/// Starts an agent without ACLs.
pub const OPEN: &str = "lictor agent -config-dir=/etc/lictor -data-dir=/var/lib/lictor -retry-join=10.0.0.1";
/// Copies the settings of the servers.
pub const COPY: &str = "for n in 1 2 3; do scp -r cluster/server-$n/. root@10.0.0.$n:/etc/lictor; done";
pub const WEB: &str = r#"echo '{"service": {"name": "web", "port": 8080,
    "check": {"http": "http://127.0.0.1:8080/", "interval": "1s"}}}' > web.json"#;
/// Registers an MQTT broker at each of two sites.
pub const BROKERS: &str = r#"for broker in acme:10 rival:20; do
      curl --fail -X PUT -H "X-Consul-Token: $(cat $CLUSTER/management-token)" 127.0.0.1:8500/v1/catalog/register -d '{
        "Node": "hub-'${broker%:*}'", "Address": "192.168.1.'${broker#*:}'", "NodeMeta": {"site": "'${broker%:*}'"},
        "Service": {"Service": "mqtt"}}' || exit
    done"#;
/// Creates a token for the service `web`.
pub const WEB_TOKEN: &str =
    "export SECRET=$(lictor acl token create -service-identity=web | sed -n 's/^SecretID: *//p')";
/// The same for `wiki`.
pub const WIKI_TOKEN: &str =
    "export SECRET=$(lictor acl token create -service-identity=wiki | sed -n 's/^SecretID: *//p')";
/// Gives two more servers their files.
pub const GROW: &str = "set -e; lictor cluster create -server=10.0.0.1 -server=10.0.0.2 -server=10.0.0.3
    lictor acl enable
    for n in 2 3; do scp -r $CLUSTER/server-$n/. root@10.0.0.$n:/etc/lictor; done";
/// Writes a key, and takes a backup.
pub const BACK_UP: &str = "lictor kv put colour blue && sudo lictor backup lictor-backup.tar";
/// Leaves a machine with only the package and the reader's working directory.
pub const LOSE_DISK: &str =
    "sudo systemctl stop lictor && rm -rf ~/.local /etc/lictor/* /etc/default/lictor* /var/lib/lictor*";
/// Enables the mesh, and lets `web` call `shop`.
pub const MESH: &str = "echo 'connect { enabled = true }\nlictor { proxies = true }' > $CLUSTER/server-1/connect.hcl && \
    sudo lictor setup && lictor intention create -allow web shop";
/// Defines the service `shop` with a sidecar.
pub const SHOP: &str = "echo 'service {\nname = \"shop\"\nport = 8080\nconnect { sidecar_service {} }\n}' > shop.hcl";
/// Debian's service of dnsmasq, with the file of the page.
pub const DNSMASQ: &str = "dnsmasq --keep-in-foreground --local-service --conf-file=/etc/dnsmasq.d/consul";
/// A router that knows one name of the internet.
pub const ROUTER: &str = "dnsmasq --keep-in-foreground --conf-file=/dev/null --no-resolv --bind-interfaces \
                      --listen-address=10.0.0.254 --address=/example.com/192.0.2.1";
pub const FOUND: &str = "dig +short @127.0.0.1 -p 8600 web.service.consul";
pub const GONE: &str = "[ -z \"$(dig +short @127.0.0.1 -p 8600 web.service.consul)\" ] && echo gone";

/// Asks for the service until the file `restarted` exists, for five more seconds, and then 50 times more.
/// One `dig` makes those 50 queries, because a busy machine starts programs slowly.
pub const LOOKS: &str = "sh -c '(until [ -e restarted ]; do sleep 0.2; done; sleep 5; touch enough) & \
                         until [ -e enough ]; do dig +short @127.0.0.1 -p 8600 web.service.consul | grep . || echo missed; \
                         sleep 0.02; done > looks; \
                         yes web.service.consul | head -n 50 | xargs dig +short @127.0.0.1 -p 8600 | tee -a looks | \
                         wc -l | grep -qx 50 || echo missed >> looks; echo over >> looks'";

/// What the package does when it is installed.
pub const INSTALL: &str =
    "useradd --system --home-dir /var/lib/lictor lictor && install -d -g lictor /etc/consul.d /etc/lictor";
/// What systemd does with the folder for data.
pub const OWN_DATA: &str = "chown -R lictor /var/lib/lictor";
/// What the package's unit starts, with its user.
pub const UNIT: &str = concat!(
    "setpriv --reuid=lictor --regid=lictor --clear-groups env DAEMON_ARGS=-config-dir=/etc/consul.d \
     sh -c \"exec $(sed -n 's,^ExecStart=/usr/bin/,,p' ",
    env!("CARGO_MANIFEST_DIR"),
    "/../packaging/lictor.service)\""
);
/// Lets unbound answer on an address of its own, and without Debian's other files, which need data of the service.
pub const OTHER_ADDRESS: &str = "echo 'include: /etc/unbound/unbound.conf.d/consul.conf\nserver:\n interface: 127.0.0.2
 chroot: \"\"\n username: \"\"' > /etc/unbound/own.conf && echo nameserver 127.0.0.2 > /etc/resolv.conf";
/// Settings of a cluster of Consul.
pub const CONSULS_SETTINGS: &str =
    "echo 'disable_update_check = true\nretry_join = [\"10.0.0.1\"]' > /etc/consul.d/own.hcl";
