//! Follows README.md word by word.

use agent_tests::pages::{
    Part,
    Step::{Instead, Shows, Skips, Starts},
};

const DOWNLOAD: &str = "it needs an internet download";
const PACKAGE: &str = "the test `package` builds and installs one";
const DEMO: &str = "the test `the_demo_prints_what_the_readme_shows` runs it";
const FIRST_PAGE: &str = "the test of the first page runs it";

const ONE: &[&str] = &["server-1"];

const README: Part = Part {
    page: "README.md",
    heading: "",
    machines: ONE,
    steps: &[
        ("git clone", Skips(DOWNLOAD)),
        ("cargo xtask demo", Skips(DEMO)),
        ("cargo xtask test", Skips("`.ci/run` runs it")),
        ("==>", Skips(DEMO)),
        ("cargo xtask package", Skips(PACKAGE)),
        ("cargo xtask package --firmware", Skips(PACKAGE)),
        ("sudo apt install", Skips(PACKAGE)),
        ("cargo xtask package arm64", Skips("the test `processors` builds and runs it")),
        ("cargo xtask package --firmware", Skips(PACKAGE)),
        ("scp", Skips("it needs a Raspberry Pi")),
        ("sudo lictor setup", Skips(FIRST_PAGE)),
        ("lictor device setup", Skips(FIRST_PAGE)),
        ("sudo lictor notify setup", Skips(FIRST_PAGE)),
        ("cargo install", Skips(DOWNLOAD)),
        ("lictor agent -dev", Starts(ONE)),
        ("lictor status", Shows("server-1", "No check fails.")),
        ("dig", Shows("server-1", "127.0.0.1")),
        ("", Instead(ONE, "curl --fail http://127.0.0.1:8500/ui/")),
    ],
};

#[test]
fn the_readme_works_as_printed() {
    README.follow(&[README]).unwrap();
}
