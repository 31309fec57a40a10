//! The steps of the pages about firmware: building it, and provisioning and updating its boards.

use agent_tests::pages::{
    Part,
    Step::{Instead, Runs, Saves, SetUp, Shows, ShowsInstead, Skips, StartsInstead, Writes},
};

use super::steps::{BOARD, IDS, ONE};

const UPDATES: &str = "the tests `secure_updates`, `board_fleet` and `rollouts` do this";
const ESP_IDF: &str = "the test `esp_idf` does the same with stand-ins";
const NO_ESP_IDF: &str = "no registry has ESP-IDF";
const ESPHOME: &str = "the test `esphome` does the same on the platform host";
const PICO_SDK: &str = "the test `pico_sdk` does the same with an emulated board";
const PICO_UPDATES: &str = "the test `pico_sdk_updates` does the same with an emulated board";

pub const PARTS: &[Part] = &[
    Part {
        page: "docs/esp-idf.md",
        heading: "",
        machines: ONE,
        steps: &[
            ("tar", Skips(ESP_IDF)),
            ("idf.py create-project", Skips(NO_ESP_IDF)),
            ("cd", Skips(NO_ESP_IDF)),
            ("mkdir", Skips(NO_ESP_IDF)),
            ("cp", Skips(NO_ESP_IDF)),
            ("nvs,", Skips(ESP_IDF)),
            ("CONFIG_", Skips(ESP_IDF)),
            ("#include", Skips(ESP_IDF)),
            ("idf.py set-target", Skips(NO_ESP_IDF)),
            ("idf.py flash", Skips(NO_ESP_IDF)),
            ("lictor device setup", Skips(ESP_IDF)),
            ("dig", Skips(ESP_IDF)),
            ("idf.py build", Skips(NO_ESP_IDF)),
            ("lictor device update", Skips(ESP_IDF)),
        ],
    },
    Part {
        page: "docs/esphome.md",
        heading: "",
        machines: ONE,
        steps: &[
            ("tar", Skips(ESPHOME)),
            ("esphome:", Skips(ESPHOME)),
            ("external_components:", Skips(ESPHOME)),
            ("esphome run", Skips(ESPHOME)),
            ("lictor device setup", Skips(ESP_IDF)),
            ("dig", Skips(ESPHOME)),
        ],
    },
    Part {
        page: "docs/pico-sdk.md",
        heading: "",
        machines: ONE,
        steps: &[
            ("tar", Skips(PICO_SDK)),
            ("cmake_minimum_required", Skips(PICO_SDK)),
            ("#include", Skips(PICO_SDK)),
            ("cmake -B", Skips(PICO_SDK)),
            ("cmake --build", Skips(PICO_SDK)),
            ("lictor device setup", Skips(PICO_SDK)),
            ("dig", Skips(PICO_SDK)),
            ("lictor device setup", Skips(PICO_SDK)),
            ("lictor device update", Skips(PICO_UPDATES)),
            ("static bool", Skips(PICO_UPDATES)),
            ("lictor device set", Skips(PICO_UPDATES)),
            ("#include", Skips(PICO_SDK)),
        ],
    },
    Part {
        page: "docs/board-updates.md",
        heading: "",
        machines: ONE,
        steps: &[
            ("cargo xtask demo --ota", Skips(UPDATES)),
            ("cargo xtask firmware build", Skips(UPDATES)),
            ("lictor device update", Skips(UPDATES)),
            ("lictor device update -follow", Skips(UPDATES)),
            ("lictor device set", Skips(UPDATES)),
            ("lictor device set -site=acme -second-wifi", Skips(UPDATES)),
            ("lictor device set -site=acme -remove-wifi", Skips(UPDATES)),
            ("lictor device set", Skips(UPDATES)),
            ("", SetUp),
            ("", Instead(ONE, "rm ~/.local/share/lictor/cluster/signing-key && sudo lictor setup")),
            ("", Instead(ONE, "test ! -e ~/.local/share/lictor/cluster/signing-key")),
            ("lictor device key", Shows("server-1", "=")),
            ("", Instead(ONE, "lictor device provision -out=pump.img pump")),
            ("", Instead(ONE, r#"lictor device show pump.img | grep -F "$(lictor device key)""#)),
            ("lictor device key -use", Skips(UPDATES)),
            ("lictor device sign", Skips(UPDATES)),
        ],
    },
    Part {
        page: "docs/remote-boards.md",
        heading: "",
        machines: ONE,
        steps: &[
            ("", SetUp),
            ("lictor device setup", Skips("it flashes a real board; the test provisions one")),
            ("", Instead(ONE, "lictor device provision -remote -out=pump.img pump")),
            ("", ShowsInstead("server-1", "lictor device show pump.img", "10.0.0.1:8300")),
            ("lictor {", Saves("remote.hcl")),
            ("", Instead(ONE, "sudo lictor setup")),
            ("listen boards", Skips("the test `load_balancer` runs HAProxy with it")),
            ("lictor device rotate", Skips("the test `token_rotation` runs it with an emulated board")),
            ("lictor device set", Skips(UPDATES)),
            ("", ShowsInstead("server-1", "lictor device provision -remote -out=gate.img gate", "gate.img")),
            ("", ShowsInstead("server-1", "lictor device show gate.img", "boards.example.com:8304")),
        ],
    },
    Part {
        page: "docs/reference/board-settings.md",
        heading: "",
        machines: ONE,
        steps: &[
            ("", Instead(ONE, "lictor cluster create -server=10.0.0.1 && cp -r cluster/server-1 /etc/lictor")),
            ("", StartsInstead(ONE, "lictor agent -config-dir=/etc/lictor")),
            ("", ShowsInstead("server-1", "lictor acl enable", "ACLs are on")),
            ("export", Runs(ONE)),
            ("lictor acl role create", Runs(ONE)),
            ("lictor acl token update", Skips(IDS)),
            ("lictor device admit", Skips(IDS)),
            ("lictor keygen", Runs(ONE)),
            ("lictor agent -dev", Skips("it has the address of the reader's computer")),
            ("echo", Runs(ONE)),
            ("lictor device provision", Shows("server-1", "board.img")),
            ("lictor device provision", Skips("it prompts, and needs a serial port")),
            ("name,address", Writes(ONE, "boards.csv")),
            ("", Instead(ONE, r#"echo '{"seeds": ["10.0.0.1"]}' > common.json"#)),
            ("lictor device provision", Runs(ONE)),
            ("", ShowsInstead("server-1", "lictor device show boards/south.img", "cellar")),
            ("lictor device provision", Shows("server-1", "door.img")),
            ("lictor device flash", Skips(BOARD)),
        ],
    },
];
