//! Each command and each file of the pages, with what the test does with it. Those about firmware are in `firmware`.

use agent_tests::pages::{
    FIRST_SERVICE, Part,
    Step::{Instead, IsValid, Restarts, Runs, Shows, ShowsInstead, Skips, Starts, StartsInstead, Stops, Writes},
};

use super::commands::{
    BROKERS, CONSULS_SETTINGS, COPY, DNSMASQ, FOUND, GONE, INSERT_WEB_TOKEN, INSTALL, LAMP, LOOKS, OPEN, OTHER_ADDRESS,
    OVEN, OWN_DATA, ROUTER, SHOP, UNIT, WEB,
};

const SYSTEMD: &str = "it needs systemd as the first process; the test starts the same program itself";
const CONTAINERS: &str = "it needs a container engine";
const PACKAGE: &str = "the test `package` installs one";
const PROCESSORS: &str = "the test `processors` runs this client";
const UNITS: &str = "the test `systemd_unit` uses this unit";
const RESOLVED: &str = "it needs systemd as the first process";
pub const BOARD: &str = "it starts emulated boards, as the tests `qemu_…` do";
const OTHER_SYSTEM: &str = "it is for macOS or Windows";
const PROMETHEUS: &str = "the test `metrics` gives it to the real Prometheus";
const FIRST_PAGE: &str = "the test of the first page runs it";
pub const IDS: &str = "the reader writes an ID or a secret of his own here";

const ALL: &[&str] = &["server-1", "server-2", "server-3", "client-1", "client-2"];
const SERVERS: &[&str] = &["server-1", "server-2", "server-3"];
pub const ONE: &[&str] = &["server-1"];
const CLIENT: &[&str] = &["client-1"];
const PC: &[&str] = &["pc"];
const MOVED: &[&str] = &["server-1", "server-2", "server-3", "client-1"];

/// A cluster of three servers and two clients with TLS and ACLs, from nothing.
pub const SECURE: Part = Part {
    page: "docs/servers.md",
    heading: "With encryption and access control",
    machines: ALL,
    steps: &[
        ("lictor cluster create", Runs(ONE)),
        ("for n in 1 2 3; do scp", Runs(ONE)),
        ("for n in 1 2; do scp", Runs(ONE)),
        ("lictor agent", Starts(ALL)),
        ("lictor acl enable", Shows("server-1", "ACLs are on, and 5 agents have their tokens.")),
    ],
};

/// Runs `lictor-backup.service` with its environment and its command line.
const BACKUP_UNIT: &str = concat!(
    "unit=",
    env!("CARGO_MANIFEST_DIR"),
    r#"/../packaging/lictor-backup.service; unset CONSUL_HTTP_TOKEN_FILE; set -ae
    mkdir -p "/var/lib/$(sed -n 's/^StateDirectory=//p' $unit)"
    eval "$(sed -n 's/^Environment=//p' $unit)"
    . "$(sed -n 's/^EnvironmentFile=-//p' $unit)"
    eval "$(sed -n 's|^ExecStart=/usr/bin/||p' $unit)""#
);

/// From the timer to a restored cluster. The client keeps running, and `safe` has the copies.
const BACKUPS: Part = Part {
    page: "docs/backups.md",
    heading: "",
    machines: &["server-1", "server-2", "server-3", "client-1", "safe"],
    steps: &[
        (
            "",
            Instead(
                ONE,
                "set -e; lictor cluster create -server=10.0.0.1 -server=10.0.0.2 -server=10.0.0.3 -client=10.0.0.4
                 for n in 1 2 3; do
                   echo 'connect { enabled = true }' > cluster/server-$n/mesh.hcl
                   scp -r cluster/server-$n/. root@10.0.0.$n:/etc/lictor
                 done
                 scp -r cluster/client-1/. root@10.0.0.4:/etc/lictor",
            ),
        ),
        ("", StartsInstead(SERVERS, "lictor agent -config-dir=/etc/lictor")),
        ("", StartsInstead(CLIENT, "env lictor agent -config-dir=/etc/lictor")),
        ("", ShowsInstead("server-1", "lictor acl enable", "ACLs are on")),
        ("export", Runs(ONE)),
        ("", Instead(ONE, "lictor kv put app/port 80")),
        ("", ShowsInstead("server-1", "curl -s 127.0.0.1:8500/v1/connect/ca/roots | tee cluster/roots", "BEGIN")),
        // A board that dies after the backup.
        (
            "",
            Instead(
                ONE,
                r#"curl --fail -X PUT -H "X-Consul-Token: $(cat cluster/management-token)" 127.0.0.1:8500/v1/catalog/register \
                   -d '{"Node": "oven", "Address": "10.0.0.9", "NodeMeta": {"board": "pico-w"},
                        "Check": {"CheckID": "serfHealth", "Name": "Serf Health Status", "Status": "passing"}}'"#,
            ),
        ),
        ("lictor acl policy create", Runs(ONE)),
        ("install", Runs(ONE)),
        ("echo REPORT", Runs(ONE)),
        ("lictor acl token create", Runs(ONE)),
        ("systemctl start", Skips(SYSTEMD)),
        ("", Instead(ONE, BACKUP_UNIT)),
        ("systemctl enable", Skips(SYSTEMD)),
        ("", Instead(ONE, "lictor kv put app/port 81 && echo KEEP=2 >> /etc/default/lictor-backup")),
        ("", Instead(&["server-1", "server-1"], BACKUP_UNIT)),
        ("", Instead(ONE, "test $(ls /var/lib/lictor-backup | wc -l) = 2")),
        // The token may do nothing else.
        (
            "",
            Instead(
                ONE,
                "set -e; . /etc/default/lictor-backup; token=-token=$CONSUL_HTTP_TOKEN
                 lictor snapshot restore $token /var/lib/lictor-backup/lictor-000003-* 2>&1 | grep 403
                 lictor acl token list $token 2>&1 | grep 403
                 lictor kv put $token app/port 0 2>&1 | grep 403",
            ),
        ),
        ("scp -r /var/lib/lictor-backup", Runs(ONE)),
        ("scp -r cluster", Runs(ONE)),
        // After the backup, the client gets a service. Then all servers lose everything.
        ("", Instead(ONE, "mkdir token && cp cluster/management-token token && scp -r token root@10.0.0.4:/work")),
        ("", Instead(CLIENT, "lictor services register -token-file=token/management-token -name=web -port=80")),
        ("", Stops("lictor agent")),
        ("", Instead(SERVERS, "rm -rf /etc/lictor /etc/default/lictor-backup /var/lib/lictor* /opt/work/*")),
        ("", Instead(&["safe"], "scp -r /opt/srv/. root@10.0.0.1:/work")),
        ("for n in 1 2 3; do scp", Runs(ONE)),
        ("systemctl enable", Skips(SYSTEMD)),
        ("", StartsInstead(SERVERS, "lictor agent -config-dir=/etc/lictor")),
        ("curl", Shows("server-1", ":8300")),
        ("lictor acl bootstrap", Runs(ONE)),
        ("lictor snapshot restore", Runs(ONE)),
        ("rm", Runs(ONE)),
        ("export", Runs(ONE)),
        ("lictor acl enable", Runs(ONE)),
        ("lictor device restore", Runs(ONE)),
        ("lictor status", Shows("server-1", "oven")),
        ("", ShowsInstead("server-1", "lictor device list", "no answer")),
        ("", ShowsInstead("server-1", "lictor kv get app/port", "81")),
        ("", Instead(ONE, "curl -s 127.0.0.1:8500/v1/connect/ca/roots | grep -F $(cut -d'\"' -f4 cluster/roots)")),
        // A client that has missed the outage rejoins at its next push/pull, which can be a minute away.
        ("", Instead(ONE, "timeout 120 sh -c 'until lictor members | grep client-1.*alive; do sleep 0.5; done'")),
        // A client that has missed both the outage and the election registers at its periodic sync, within two minutes.
        (
            "",
            Instead(
                ONE,
                "timeout 180 sh -c 'until dig +short @127.0.0.1 -p 8600 web.service.consul | grep -x 10.0.0.4
                 do sleep 0.5; done'",
            ),
        ),
        ("", ShowsInstead("client-1", "lictor kv get -token-file=token/management-token app/port", "81")),
        ("", Instead(ONE, "lictor force-leave oven")),
        ("", ShowsInstead("server-1", "lictor status", "No check fails.")),
        // A board is added, and a restore loses it.
        ("", Instead(ONE, "lictor snapshot save before.snap")),
        ("", Instead(ONE, "lictor device provision -out=pump.img pump")),
        ("", Instead(ONE, "lictor snapshot restore before.snap")),
        ("lictor device restore", Shows("server-1", "Boards restored: 1")),
        ("lictor snapshot save", Shows("server-1", "Saved and verified snapshot")),
        ("lictor snapshot inspect", Runs(ONE)),
        ("lictor snapshot restore", Runs(ONE)),
    ],
};

pub const PARTS: &[Part] = &[
    SECURE,
    Part {
        page: "docs/servers.md",
        heading: "Use the cluster",
        machines: &["server-1", "client-1"],
        steps: &[
            (
                "",
                Instead(
                    ONE,
                    "lictor cluster create -server=10.0.0.1 -client=10.0.0.2 -client=10.0.0.3 && \
                     cp -r cluster/server-1 /etc/lictor && scp -r cluster/client-1/. root@10.0.0.2:/etc/lictor",
                ),
            ),
            // The first client finds no server at first, and the second one is never started.
            ("", StartsInstead(&["client-1", "server-1"], "lictor agent -config-dir=/etc/lictor")),
            ("", Instead(ONE, "lictor acl enable > said && grep 'have not joined yet.*: client-2$' said")),
            ("export", Runs(ONE)),
            ("lictor members", Shows("server-1", "alive")),
            ("lictor acl token create", Shows("server-1", "SecretID")),
            // The service's own token registers it, and its check passes.
            ("service {", Writes(ONE, "/etc/lictor/web.hcl")),
            ("", StartsInstead(ONE, "python3 -m http.server --bind 127.0.0.1 80")),
            ("", Instead(ONE, INSERT_WEB_TOKEN)),
            ("", Instead(ONE, "lictor reload")),
            ("", ShowsInstead("server-1", FOUND, "10.0.0.1")),
            ("", Instead(ONE, "rm /etc/lictor/web.hcl && lictor reload")),
            ("", ShowsInstead("server-1", GONE, "gone")),
            ("", Instead(ONE, "lictor kv put app/port 80")),
            ("", ShowsInstead("server-1", "lictor kv get -detailed app/port", "ModifyAccessorID ")),
            // The service of a client is found without a break while its agent restarts.
            ("", Instead(ONE, "mkdir token && cp cluster/management-token token/token.pem")),
            ("", Instead(ONE, "scp -r token/. root@10.0.0.2:/etc/lictor")),
            ("", Instead(CLIENT, "lictor services register -token=$(cat /etc/lictor/token.pem) -name=web -port=80")),
            ("", ShowsInstead("server-1", FOUND, "10.0.0.2")),
            ("", StartsInstead(ONE, LOOKS)),
            ("", Restarts(CLIENT)),
            ("", Instead(ONE, "touch restarted")),
            ("", ShowsInstead("server-1", "sort -u looks | xargs", "10.0.0.2 over")),
        ],
    },
    Part {
        page: "docs/servers.md",
        heading: "Without encryption and access control",
        machines: SERVERS,
        steps: &[
            ("server ", Writes(SERVERS, "/etc/lictor/agent.hcl")),
            ("lictor agent", Starts(SERVERS)),
            ("lictor members", Shows("server-1", "10.0.0.3:8301  alive")),
            ("lictor operator raft list-peers", Shows("server-1", "leader")),
            ("", Stops("lictor agent")),
            ("lictor operator raft recover -dry-run", Runs(ONE)),
        ],
    },
    Part {
        page: "docs/reference/servers.md",
        heading: "",
        machines: ONE,
        steps: &[("retry_join", IsValid("server-1"))],
    },
    Part {
        page: "docs/reference/boards.md",
        heading: "",
        machines: ONE,
        steps: &[
            ("0.124413 INFO", Skips("it is a board's log")),
            ("cargo xtask hardware-test", Skips("the test `hardware` runs its steps on emulated boards")),
        ],
    },
    FIRST_SERVICE,
    BACKUPS,
    Part {
        page: "docs/macos-and-windows.md",
        heading: "",
        machines: ONE,
        steps: &[
            ("brew tap", Skips(OTHER_SYSTEM)),
            ("brew install", Skips(OTHER_SYSTEM)),
            ("sudo ifconfig", Skips(OTHER_SYSTEM)),
            ("sudo mkdir", Skips(OTHER_SYSTEM)),
            ("printf", Skips(OTHER_SYSTEM)),
            ("brew services", Skips(OTHER_SYSTEM)),
            ("icacls", Skips(OTHER_SYSTEM)),
            ("server ", IsValid("server-1")),
            ("New-Service", Skips(OTHER_SYSTEM)),
            ("Add-DnsClientNrptRule", Skips(OTHER_SYSTEM)),
        ],
    },
    Part {
        page: "docs/checks.md",
        heading: "",
        machines: ONE,
        steps: &[
            ("", StartsInstead(ONE, "python3 -m http.server --bind 127.0.0.1 --directory /usr/share/doc 8080")),
            ("", Instead(ONE, "mkdir -p /etc/lictor")),
            ("", StartsInstead(ONE, "lictor agent -dev -config-dir=/etc/lictor -enable-local-script-checks")),
            ("lictor services register", Shows("server-1", "Registered service: shop")),
            ("", ShowsInstead("server-1", "dig +short @127.0.0.1 -p 8600 shop.service.consul", "127.0.0.1")),
            ("service {", Writes(ONE, "/etc/lictor/web.hcl")),
            ("lictor reload", Runs(ONE)),
            ("curl -X PUT", Runs(ONE)),
            ("curl", Shows("server-1", "\"service:web:7\"")),
            // Programs run, and the last check but one has nobody to ask.
            ("", ShowsInstead("server-1", "lictor status", "web: rpc")),
        ],
    },
    Part {
        page: "docs/alerts.md",
        heading: "",
        machines: ONE,
        steps: &[
            ("sudo lictor notify setup", Skips(FIRST_PAGE)),
            ("lictor {", Writes(ONE, "/etc/lictor/alerts.hcl")),
            // This machine has no way to ntfy.sh.
            ("", Instead(ONE, r#"sed -i 's,url = .*,args = ["tee"\, "/etc/lictor/sent"],' /etc/lictor/alerts.hcl"#)),
            ("", StartsInstead(ONE, "lictor agent -dev -config-dir=/etc/lictor")),
            ("", ShowsInstead("server-1", "curl -s http://127.0.0.1:8500/v1/status/leader", ":8300")),
            ("lictor reload", Runs(ONE)),
            ("lictor notify test", Shows("server-1", "has delivered a test message")),
            ("", ShowsInstead("server-1", "cat /etc/lictor/sent", "Lictor dc1: test")),
            ("Lictor dc1", Skips("a message")),
            ("lictor {", IsValid("server-1")),
            ("lictor {", IsValid("server-1")),
        ],
    },
    Part {
        page: "docs/status.md",
        heading: "",
        machines: ONE,
        steps: &[
            ("", StartsInstead(ONE, "lictor agent -dev")),
            ("", ShowsInstead("server-1", "curl -s http://127.0.0.1:8500/v1/status/leader", ":8300")),
            ("lictor status -check", Shows("server-1", "LICTOR OK")),
            ("", Instead(ONE, OVEN)),
            ("lictor silence oven -until", Shows("server-1", "Silenced oven until Mon ")),
            ("lictor silence oven -problem", Shows("server-1", "Silenced temperature on oven")),
            ("lictor silence -service", Shows("server-1", "Silenced the service web")),
            ("lictor silence oven -end", Runs(ONE)),
            ("", ShowsInstead("server-1", "lictor status -check", "LICTOR OK - 1 silenced")),
        ],
    },
    Part {
        page: "docs/sites.md",
        heading: "",
        machines: ONE,
        steps: &[
            ("", Instead(ONE, "lictor cluster create -server=10.0.0.1 && cp -r cluster/server-1 /etc/lictor")),
            ("", StartsInstead(ONE, "lictor agent -config-dir=/etc/lictor")),
            ("", ShowsInstead("server-1", "lictor acl enable", "ACLs are on")),
            ("lictor device provision", Runs(ONE)),
            ("", Instead(ONE, BROKERS)),
            ("dig", Shows("server-1", "192.168.1.10")),
            ("", Instead(ONE, "! dig +short @127.0.0.1 -p 8600 mqtt.service.acme.site.consul | grep 192.168.1.20")),
            ("", Instead(ONE, "export CONSUL_HTTP_TOKEN_FILE=cluster/management-token")),
            ("lictor status", Shows("server-1", "pump (site acme)")),
            ("lictor device list", Shows("server-1", "acme")),
            ("lictor history", Shows("server-1", "pump")),
            ("lictor silence", Shows("server-1", "Silenced the site acme until")),
            ("CRITICAL", Skips("the test `two_sites` gets this alert")),
            ("", ShowsInstead("server-1", "lictor status -check -site=acme", "LICTOR OK - 1 silenced")),
            ("", ShowsInstead("server-1", "lictor status -check -site=rival", "LICTOR OK - no problem")),
            ("", Instead(ONE, "lictor status -check -site=acne | grep 'UNKNOWN.*no node at the site'")),
            ("", Instead(ONE, "lictor history -site=acne 2>&1 | grep 'sees no node at the site'")),
        ],
    },
    Part {
        page: "docs/on-call.md",
        heading: "",
        machines: ONE,
        steps: &[
            ("", Instead(ONE, "lictor cluster create -server=10.0.0.1 && cp -r cluster/server-1/. /etc/lictor")),
            ("", StartsInstead(ONE, "lictor agent -config-dir=/etc/lictor")),
            ("", ShowsInstead("server-1", "lictor acl enable", "ACLs are on")),
            ("", Instead(ONE, "export CONSUL_HTTP_TOKEN_FILE=cluster/management-token")),
            ("lictor acl on-call", Shows("server-1", "alice logs in to the web UI with this secret")),
            ("lictor {", Writes(ONE, "/etc/lictor/ui.hcl")),
            ("lictor reload", Runs(ONE)),
            // A proxy on this machine is not the only way in.
            ("", Instead(ONE, "echo 'client_addr = \"0.0.0.0\"' > /etc/lictor/open.hcl")),
            ("", Stops("lictor agent")),
            ("", StartsInstead(ONE, "lictor agent -config-dir=/etc/lictor")),
            ("", ShowsInstead("server-1", "curl -s 127.0.0.1:8500/v1/catalog/nodes", "server-1")),
            ("", ShowsInstead("server-1", "curl -s 10.0.0.1:8500/v1/catalog/nodes", "need a token")),
            ("lictor.example.com {", Skips("the test `ui_phone` runs Caddy with it")),
            ("curl https://", Skips("the test `ui_phone` sends it")),
            ("curl -H", Skips("the test `first_year` sends it through nginx")),
            ("", Instead(ONE, "curl -s -H 'Host: 10.0.0.1' 127.0.0.1:8500/v1/catalog/nodes | grep 'need a token'")),
        ],
    },
    Part {
        page: "docs/history.md",
        heading: "",
        machines: ONE,
        steps: &[
            ("", StartsInstead(ONE, "lictor agent -dev")),
            ("", ShowsInstead("server-1", "curl -s http://127.0.0.1:8500/v1/status/leader", ":8300")),
            ("", Instead(ONE, OVEN)),
            ("lictor history -since", Shows("server-1", "too hot")),
            ("lictor history oven", Shows("server-1", "30 days")),
            ("oven", Skips("the output of another cluster")),
        ],
    },
    Part {
        page: "docs/board-commands.md",
        heading: "",
        machines: ONE,
        steps: &[
            ("$ lictor device logs", Skips(BOARD)),
            ("cargo xtask firmware build", Skips(BOARD)),
            ("lictor device provision", Skips(BOARD)),
            ("lictor device flash", Skips(BOARD)),
            ("echo panic", Skips(BOARD)),
            ("lictor device logs", Skips(BOARD)),
        ],
    },
    Part {
        page: "docs/sleeping-devices.md",
        heading: "",
        machines: ONE,
        steps: &[
            ("lictor agent -dev", Starts(ONE)),
            ("", ShowsInstead("server-1", "curl -s http://127.0.0.1:8500/v1/status/leader", ":8300")),
            ("lictor device add", Runs(ONE)),
            ("lictor device report", Shows("server-1", "Reported device: kitchen")),
            ("dig", Shows("server-1", "127.0.0.1")),
            ("dig", Shows("server-1", "80 kitchen.node.dc1.consul.")),
            ("", Instead(ONE, "cp kitchen.key old.key")),
            ("", ShowsInstead("server-1", "lictor device rotate kitchn 2>&1 || true", "no sleeping device kitchn")),
            (
                "",
                Instead(
                    ONE,
                    "echo x > keys && lictor device rotate kitchen -out=/dev/stdout >> keys 2>&1 && test $(wc -c < keys) = 34",
                ),
            ),
            ("lictor device rotate", Runs(ONE)),
            (
                "",
                ShowsInstead(
                    "server-1",
                    "lictor device report -key-file=old.key -within=60s kitchen battery=83 2>&1 || true",
                    "No gateway",
                ),
            ),
            (
                "",
                ShowsInstead(
                    "server-1",
                    "lictor device report -key-file=kitchen.key -within=60s kitchen battery=83",
                    "Reported",
                ),
            ),
            ("lictor device list", Shows("server-1", "passing  60s     83")),
            ("lictor device remove", Runs(ONE)),
            ("", ShowsInstead("server-1", "lictor device list 2>&1", "No boards or devices")),
            ("lictor device add", Runs(ONE)),
            ("echo", Runs(ONE)),
            ("lictor device provision", Runs(ONE)),
            ("cargo xtask firmware run", Skips(BOARD)),
            ("lictor {", IsValid("server-1")),
        ],
    },
    Part {
        page: "docs/reference/sleeping-devices.md",
        heading: "",
        machines: ONE,
        steps: &[("lictor device policy", Shows("server-1", "device-gateway"))],
    },
    Part {
        page: "docs/mqtt-devices.md",
        heading: "",
        machines: ONE,
        steps: &[
            ("mosquitto", Starts(ONE)),
            ("lictor agent -dev", Starts(ONE)),
            ("mosquitto_pub", Shows("server-1", "")),
            ("mosquitto_pub", Runs(ONE)),
            ("dig", Shows("server-1", "127.0.0.1")),
            ("mosquitto_pub", Runs(ONE)),
            ("lictor device list", Shows("server-1", "127.0.0.1:1883  critical")),
        ],
    },
    Part {
        page: "docs/mqtt-devices.md",
        heading: "In your cluster",
        machines: ONE,
        steps: &[
            // A running server that is no gateway yet.
            ("", Instead(ONE, "lictor cluster create -server=10.0.0.1 && cp -r cluster/server-1 /etc/lictor")),
            ("", StartsInstead(ONE, "lictor agent -config-dir=/etc/lictor")),
            ("", StartsInstead(ONE, "mosquitto")),
            ("", ShowsInstead("server-1", "lictor acl enable", "ACLs are on")),
            ("lictor cluster create", Runs(ONE)),
            ("lictor acl enable", Runs(ONE)),
            ("lictor {", Writes(ONE, "cluster/server-1/gateway.hcl")),
            ("", Instead(ONE, "cp -r cluster/server-1/. /etc/lictor")),
            ("", Restarts(ONE)),
            ("", ShowsInstead("server-1", LAMP, "")),
            ("", ShowsInstead("server-1", "dig +short @127.0.0.1 -p 8600 kitchen-lamp.node.consul", "10.0.0.1")),
            ("", Instead(ONE, "mosquitto_pub -r -n -t homeassistant/light/lamp/config")),
            ("", ShowsInstead("server-1", "echo $(lictor catalog nodes | cut -d ' ' -f 1).", "Node server-1.")),
            (
                "",
                Instead(ONE, "lictor tls ca create && mkdir -p /etc/lictor && cp *-ca.pem /etc/lictor/authorities.pem"),
            ),
            ("ca_file", IsValid("server-1")),
        ],
    },
    Part {
        page: "docs/mesh.md",
        heading: "",
        machines: ONE,
        steps: &[
            ("lictor agent -dev", Starts(ONE)),
            ("python3 -m http.server", Starts(ONE)),
            ("services {", Writes(ONE, "mesh.hcl")),
            ("lictor services register", Shows("server-1", "Registered service: web")),
            ("curl", Shows("server-1", "200 OK")),
            ("lictor intention create -deny", Runs(ONE)),
            ("", ShowsInstead("server-1", "curl -I http://127.0.0.1:9191/ || echo refused", "refused")),
            ("lictor intention create -allow", Runs(ONE)),
            ("lictor intention check", Shows("server-1", "Allowed")),
            ("connect {", IsValid("server-1")),
            ("lictor connect proxy -sidecar-for", Skips("the agent has this port; the test `mesh_proxy` starts one")),
            ("lictor connect proxy -service", Starts(ONE)),
            ("", ShowsInstead("server-1", "curl -I http://127.0.0.1:9192/", "200 OK")),
            ("openssl", Runs(ONE)),
            ("python3", Runs(ONE)),
            ("lictor connect ca set-config", Runs(ONE)),
            ("", ShowsInstead("server-1", "curl http://127.0.0.1:8500/v1/connect/ca/roots", "\"Active\": false")),
        ],
    },
    Part {
        page: "docs/reference/mesh.md",
        heading: "",
        machines: ONE,
        steps: &[
            ("", StartsInstead(ONE, "lictor agent -dev -hcl 'lictor { proxies = true }'")),
            ("", StartsInstead(ONE, "python3 -m http.server --bind 127.0.0.1 8080")),
            ("", Instead(ONE, SHOP)),
            ("", ShowsInstead("server-1", "lictor services register shop.hcl", "Registered service: shop")),
            ("import", Writes(ONE, "call.py")),
            ("python3 call.py", Shows("server-1", "200 OK")),
        ],
    },
    Part {
        page: "docs/prepared-queries.md",
        heading: "",
        machines: ONE,
        steps: &[
            ("", StartsInstead(ONE, "lictor agent -dev")),
            ("", Instead(ONE, "until lictor services register -name=web -port=80; do sleep 0.1; done")),
            ("{", Writes(ONE, "nearest.json")),
            ("curl -d", Runs(ONE)),
            ("dig", Shows("server-1", "127.0.0.1")),
            ("curl", Shows("server-1", "\"Service\"")),
        ],
    },
    Part {
        page: "docs/machine.md",
        heading: "",
        machines: &["server-1", "pc"],
        steps: &[
            ("apt install", Skips(PACKAGE)),
            ("", Instead(ONE, INSTALL)),
            ("", Instead(ONE, "install -d -o lictor /var/lib/lictor")),
            ("server ", Writes(ONE, "/etc/lictor/agent.hcl")),
            ("lictor validate", Shows("server-1", "Configuration is valid!")),
            ("systemctl enable --now lictor", Skips(SYSTEMD)),
            ("", StartsInstead(ONE, UNIT)),
            ("systemctl status", Skips(SYSTEMD)),
            ("[Resolve]", Writes(ONE, "/etc/systemd/resolved.conf.d/consul.conf")),
            ("systemctl restart systemd-resolved", Skips(RESOLVED)),
            ("server=", Writes(ONE, "/etc/dnsmasq.d/consul")),
            ("systemctl restart dnsmasq", Skips(SYSTEMD)),
            ("", Instead(ONE, "echo nameserver 127.0.0.1 > /etc/resolv.conf")),
            (
                "",
                StartsInstead(
                    ONE,
                    // Routers remove private addresses from answers, too.
                    "dnsmasq --stop-dns-rebind --keep-in-foreground --user=root --no-resolv --conf-file=/etc/dnsmasq.d/consul",
                ),
            ),
            ("getent", Shows("server-1", "127.0.0.1")),
            // Names for other PCs.
            // It ignores Ctrl-C.
            ("", Instead(ONE, "kill $(cat /run/dnsmasq.pid)")),
            ("", Stops("dnsmasq")),
            ("", Instead(PC, "ip address add 10.0.0.254/24 dev eth0")),
            ("", StartsInstead(PC, ROUTER)),
            ("bind-dynamic", Writes(ONE, "/etc/dnsmasq.d/consul")),
            ("", StartsInstead(ONE, DNSMASQ)),
            ("nslookup", Shows("pc", "Address: 127.0.0.1")),
            ("", ShowsInstead("pc", "dig +short @10.0.0.1 example.com", "192.0.2.1")),
            ("lictor snapshot save", Runs(ONE)),
            ("lictor operator raft list-peers", Shows("server-1", "leader")),
            ("apt install", Skips(PACKAGE)),
            ("", Stops("setpriv")),
            ("", StartsInstead(ONE, UNIT)),
            ("sed", Shows("server-1", "\"Healthy\": true")),
            ("lictor status", Shows("server-1", concat!("lictor ", env!("CARGO_PKG_VERSION")))),
        ],
    },
    Part {
        page: "docs/reference/installation.md",
        heading: "",
        machines: ONE,
        steps: &[
            ("", Instead(ONE, "mkdir -p /etc/lictor")),
            ("", StartsInstead(ONE, "lictor agent -dev -config-dir=/etc/lictor")),
            ("[Service]", Skips("it is an example")),
            ("server:", Writes(ONE, "/etc/unbound/unbound.conf.d/consul.conf")),
            ("systemctl restart unbound", Skips(SYSTEMD)),
            ("", Instead(ONE, OTHER_ADDRESS)),
            ("", StartsInstead(ONE, "unbound -d -p -c /etc/unbound/own.conf")),
            ("", ShowsInstead("server-1", "getent hosts consul.service.consul", "127.0.0.1")),
            ("systemctl stop lictor", Skips(SYSTEMD)),
            ("systemctl enable --now lictor-dns.socket", Skips(UNITS)),
            ("systemctl start lictor", Skips(SYSTEMD)),
            ("addresses {", Writes(ONE, "/etc/lictor/dns.hcl")),
            ("", Restarts(ONE)),
            ("", ShowsInstead("server-1", "dig +short @10.0.0.1 -p 8600 consul.service.consul", "127.0.0.1")),
            ("sha256sum", Skips(PACKAGE)),
            ("tar", Skips(PACKAGE)),
            ("useradd", Runs(ONE)),
            ("install -d", Runs(ONE)),
            ("systemctl enable", Skips(SYSTEMD)),
            ("mkdir", Skips(PACKAGE)),
            ("tar", Skips(PACKAGE)),
            ("cargo xtask package --client", Skips(PROCESSORS)),
            ("podman", Skips(CONTAINERS)),
            ("podman", Skips(CONTAINERS)),
        ],
    },
    Part {
        page: "docs/from-consul.md",
        heading: "",
        machines: MOVED,
        steps: &[
            ("", Instead(MOVED, INSTALL)),
            ("", Instead(MOVED, CONSULS_SETTINGS)),
            ("", Instead(SERVERS, "echo 'server = true\nbootstrap_expect = 3' > /etc/consul.d/server.hcl")),
            ("", StartsInstead(SERVERS, "consul agent -data-dir=/var/lib/consul -config-dir=/etc/consul.d")),
            ("", StartsInstead(CLIENT, "consul agent -config-dir=/etc/consul.d -data-dir=/var/lib/consul")),
            ("", ShowsInstead("server-1", "consul kv put app/state moved", "Success")),
            ("", ShowsInstead("client-1", "consul services register -name=web -port=80", "Registered")),
            // A client.
            ("cp", Runs(CLIENT)),
            ("apt install", Skips(PACKAGE)),
            ("systemctl enable", Skips(SYSTEMD)),
            ("", Stops("consul agent -config-dir")),
            ("", Instead(CLIENT, OWN_DATA)),
            ("", StartsInstead(CLIENT, UNIT)),
            ("", ShowsInstead("client-1", "lictor catalog nodes -service=web", "client-1")),
            // All servers.
            ("consul snapshot save", Runs(ONE)),
            ("systemctl stop consul", Skips(SYSTEMD)),
            ("", Stops("consul agent")),
            ("cp", Runs(SERVERS)),
            ("apt install", Skips(PACKAGE)),
            ("systemctl enable", Skips(SYSTEMD)),
            ("", Instead(SERVERS, OWN_DATA)),
            ("", StartsInstead(SERVERS, UNIT)),
            ("lictor operator raft list-peers", Shows("server-1", "leader")),
            ("lictor snapshot restore", Shows("server-1", "Restored snapshot")),
            ("lictor members", Shows("server-1", "client-1")),
            ("lictor catalog services", Shows("server-1", "web")),
            ("", ShowsInstead("client-1", "lictor kv get app/state", "moved")),
            // And back.
            ("", ShowsInstead("client-1", "lictor kv put app/state back", "Success")),
            ("lictor snapshot save", Runs(ONE)),
            ("systemctl stop lictor", Skips(SYSTEMD)),
            ("", Stops("setpriv")),
            ("apt install", Skips(PACKAGE)),
            ("systemctl start consul", Skips(SYSTEMD)),
            ("", StartsInstead(SERVERS, "consul agent -data-dir=/var/lib/consul -config-dir=/etc/consul.d")),
            ("consul snapshot restore", Shows("server-1", "Restored snapshot")),
            ("", ShowsInstead("server-3", "consul kv get app/state", "back")),
        ],
    },
    Part {
        page: "docs/security.md",
        heading: "",
        machines: ONE,
        steps: &[
            ("", Instead(ONE, "lictor cluster create -server=10.0.0.1 && cp -r cluster/server-1 /etc/lictor")),
            ("", StartsInstead(ONE, "lictor agent -config-dir=/etc/lictor")),
            ("", ShowsInstead("server-1", "lictor acl enable", "ACLs are on")),
            ("", Instead(ONE, "export CONSUL_HTTP_TOKEN_FILE=cluster/management-token")),
            ("key_prefix", Writes(ONE, "app.hcl")),
            ("lictor acl policy create", Shows("server-1", "key_prefix")),
            ("lictor acl token create", Shows("server-1", "SecretID")),
            ("lictor acl token clone", Skips(IDS)),
            ("lictor services register", Skips(IDS)),
            ("lictor acl token delete", Skips(IDS)),
            ("lictor cluster renew", Shows("server-1", "Renewed cluster/server-1, for 10.0.0.1")),
        ],
    },
    Part {
        page: "docs/reference/security.md",
        heading: "",
        machines: ONE,
        steps: &[
            ("", Instead(ONE, "lictor cluster create -server=10.0.0.1 && cp -r cluster/server-1 /etc/lictor")),
            ("", Instead(ONE, "rm /etc/lictor/acl.hcl && cp cluster/consul* .")),
            ("", Instead(ONE, "lictor tls cert create -cli && lictor tls cert create -server")),
            ("", StartsInstead(ONE, "lictor agent -config-dir=/etc/lictor -client=10.0.0.1 -https-port=8501")),
            ("lictor members", Shows("server-1", "alive")),
            ("# servers", IsValid("server-1")),
            ("# clients", IsValid("server-1")),
            ("lictor { board_channel", IsValid("server-1")),
            ("acl {", IsValid("server-1")),
            ("lictor { audit_log", IsValid("server-1")),
        ],
    },
    Part {
        page: "docs/security.md",
        heading: "ACLs for a running cluster",
        machines: &["server-1", "server-2", "server-3", "client-1"],
        steps: &[
            // A cluster without ACLs, and a service that was registered there without a token.
            (
                "",
                Instead(
                    SERVERS,
                    "mkdir /etc/lictor && echo '{\"server\": true, \"bootstrap_expect\": 3}' > /etc/lictor/server.json",
                ),
            ),
            ("", Instead(&["client-1"], "mkdir /etc/lictor")),
            ("", StartsInstead(&["server-1", "server-2", "server-3", "client-1"], OPEN)),
            ("", StartsInstead(&["client-1"], "python3 -m http.server 8080")),
            ("", Instead(&["client-1"], WEB)),
            ("", ShowsInstead("client-1", "lictor services register web.json", "Registered")),
            ("", ShowsInstead("server-2", FOUND, "10.0.0.4")),
            ("lictor acl enable", Shows("server-1", "Step 1 of 3")),
            ("", Instead(ONE, COPY)),
            ("", Restarts(SERVERS)),
            ("", ShowsInstead("server-1", "lictor acl enable", "Step 2 of 3")),
            ("", Instead(ONE, COPY)),
            ("", Instead(ONE, "scp -r cluster/client-1/. root@10.0.0.4:/etc/lictor")),
            ("", Instead(SERVERS, "lictor reload")),
            ("", Restarts(&["client-1"])),
            // This program has no token.
            ("", ShowsInstead("client-1", "lictor kv put app/state works", "Success")),
            ("", ShowsInstead("server-1", "lictor acl enable", "key:write on app/state")),
            ("", Instead(ONE, COPY)),
            ("", Instead(ONE, "scp -r cluster/client-1/. root@10.0.0.4:/etc/lictor")),
            ("", Restarts(&["server-2", "server-3", "server-1", "client-1"])),
            ("", ShowsInstead("server-1", "lictor acl enable", "ACLs are on, and 4 agents have their tokens.")),
            ("", Instead(&["client-1"], "! lictor kv put app/state changed")),
            // The agent can still update the service, although that has no token.
            ("", ShowsInstead("server-2", FOUND, "10.0.0.4")),
            ("", Stops("python3")),
            ("", ShowsInstead("server-2", GONE, "gone")),
        ],
    },
    Part {
        page: "docs/metrics.md",
        heading: "",
        machines: &["server-1", "pc"],
        steps: &[
            ("", Instead(ONE, "lictor cluster create -server=10.0.0.1 && cp -r cluster/server-1 /etc/lictor")),
            ("addresses {", Writes(ONE, "/etc/lictor/http.hcl")),
            ("", StartsInstead(ONE, "lictor agent -config-dir=/etc/lictor")),
            // Commands and DNS still work on the server, and another machine needs no token.
            ("", ShowsInstead("server-1", "lictor acl enable", "ACLs are on")),
            ("", ShowsInstead("server-1", "dig +short @127.0.0.1 -p 8600 consul.service.consul", "10.0.0.1")),
            ("", ShowsInstead("pc", "curl -s 10.0.0.1:8500/v1/health/metrics", "\nlictor_health_complete 1")),
            ("scrape_configs", Skips(PROMETHEUS)),
            ("node_prefix", Skips(PROMETHEUS)),
            ("groups", Skips(PROMETHEUS)),
        ],
    },
];
