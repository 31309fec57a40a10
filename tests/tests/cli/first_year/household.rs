//! The server and its network, and what their owner does again and again.

use std::{
    fs,
    path::Path,
    time::{Duration, SystemTime},
};

use agent_tests::{
    Result,
    pages::{Block, blocks, has_lines},
    peers::root,
    wait,
};

use super::{
    TIMEOUT,
    machine::Machine,
    router::{self, Router},
};

/// The number of the server's machine.
const PI: u8 = 1;
/// Prints what the user has set up, without times and without what a new machine may change. All tokens are on one line,
/// and so are all keys, so that an additional one makes a difference.
const INVENTORY: &str = r#"lictor status | grep -v -e ^Versions -e restart
lictor catalog nodes | awk '{ print $1, $(NF - 1) }'
lictor catalog nodes -node-meta=site:cabin
lictor services list
lictor acl token list | grep '^AccessorID' | sort | xargs
lictor kv get colour
lictor keyring -list | grep '= ' | xargs
for name in oven.node pump.node nas.service printer.service web.service thermo.service thermo.service.cabin.site; do
  echo $name $(dig +short @127.0.0.1 -p 8600 $name.consul | sort)
done
curl -s -H 'X-Forwarded-For: 10.0.0.9' 127.0.0.1:8500/v1/catalog/nodes | head -c 60"#;
/// Lines of every inventory. Two failures of a command would be equal too.
const IN_INVENTORY: &str = "…printer … toner
pump 10.0.0.…
AccessorID: … AccessorID: …
blue
…= [1/1] …= [2/2]
oven.node 10.0.0.…
nas.service 10.0.0.2
web.service 10.0.0.…
thermo.service.cabin.site 10.0.0.…
Permission denied…";

pub struct Household {
    pub pi: Machine,
    pub router: Router,
    /// Commands and outputs of the manual that the installed release lacks, each with its former text.
    pub former_texts: &'static [(&'static str, &'static str)],
    /// The number of outages so far.
    outages: usize,
}

impl Household {
    /// Boots a new machine, which gets the address 10.0.0.1. For `packages`, see [`Machine::new`].
    pub fn new(packages: &[(&str, &Path)]) -> Result<Self> {
        let mut router = Router::new()?;
        router.lease("10.0.0.1")?;
        Ok(Household { pi: Machine::new(&router, PI, packages)?, router, former_texts: &[], outages: 0 })
    }

    /// Replaces the machine by one with a new disk.
    pub fn replace_machine(&mut self, packages: &Path) -> Result<()> {
        self.pi.cut_power()?;
        self.pi = Machine::new(&self.router, PI, &[(".", packages)])?;
        Ok(())
    }

    /// Cuts the power, and boots with this time on the clock.
    pub fn power_cut(&mut self, clock: SystemTime) -> Result<()> {
        self.pi.cut_power()?;
        self.pi = Machine::boot(&self.router, PI, clock)?;
        Ok(())
    }

    /// Sets the clock, as NTP would.
    pub fn correct_clock(&self) -> Result<()> {
        let now = SystemTime::UNIX_EPOCH.elapsed()?.as_secs();
        self.pi.run(&format!("sudo date --set=@{now}")).map(drop)
    }

    /// Runs the commands of a page or of its section, and compares the output and the alerts that it shows.
    pub fn follow(&self, page: &str, heading: Option<&str>) -> Result<()> {
        let is_alert = |block: &Block| ["CRITICAL", "RESOLVED"].iter().any(|word| block.text.starts_with(word));
        let adapt = |text: String| self.former_texts.iter().fold(text, |text, (now, former)| text.replace(now, former));
        let mut blocks = section(page, heading)?.into_iter().peekable();
        while let Some(block) = blocks.next() {
            if is_alert(&block) {
                self.receives(0, &block.text)?;
                continue;
            }
            let shown = blocks.next_if(|next| next.language.is_some() && !is_alert(next));
            let shown = shown.map(|block| adapt(block.text)).unwrap_or_default();
            if ["lictor status", "lictor history"].iter().any(|query| block.text.starts_with(query)) {
                self.pi.shows(&block.text, &shown)?;
            } else {
                self.pi.prints(&adapt(block.text), &shown)?;
            }
        }
        Ok(())
    }

    /// Returns a mark for [`Household::receives`].
    pub fn now(&self) -> usize {
        self.router.messages().len()
    }

    /// Waits until the phone has got these lines since the mark `since`.
    pub fn receives(&self, since: usize, lines: &str) -> Result<()> {
        wait::until("the alert", TIMEOUT, || has_lines(&self.router.messages()[since..], lines))
    }

    /// Returns the name and the address of a host that has had no outage yet.
    pub fn next_host(&mut self) -> Result<(String, String)> {
        let host = router::hosts().nth(self.outages).ok_or("every host has had its outage")?;
        self.outages += 1;
        Ok(host)
    }

    /// A host that is watched since the first day fails and recovers. Both must reach the phone.
    pub fn outage(&mut self) -> Result<()> {
        let (name, address) = self.next_host()?;
        let lookup = format!("dig +noall +comments +answer @127.0.0.1 -p 8600 {name}.service.consul");
        self.pi.shows(&lookup, &format!("{name}.service.consul. … {address}"))?;
        let before = self.now();
        self.router.kill(&name)?;
        self.receives(before, &format!("CRITICAL {name}…refused…\nhttps://lictor.example.com/ui/…"))?;
        self.pi.prints(&lookup, "…NXDOMAIN…")?;
        self.router.start_host(&name, &address)?;
        self.receives(before, &format!("RESOLVED {name}…"))
    }

    /// Starts the emulated boards, which lose their power with the machine, and waits until nothing fails.
    pub fn recovers(&self) -> Result<()> {
        self.pi.shows("lictor status", "Servers 1 server-1 (leader)")?;
        self.pi.run("lictor device setup -timeout=3m oven pump")?;
        self.pi.shows("lictor status -check", "LICTOR OK…")
    }

    /// Returns `status`, the lists and DNS as text.
    pub fn inventory(&self) -> Result<String> {
        let inventory = self.pi.run(INVENTORY)?;
        has_lines(&inventory, IN_INVENTORY)?;
        Ok(inventory)
    }

    /// Checks that the inventory is the same as `before`, also after the agent's sync with the catalog.
    pub fn has_inventory(&self, before: &str) -> Result<()> {
        self.pi.shows(INVENTORY, before)?;
        wait::holds("the inventory", Duration::from_secs(30), || has_lines(&self.inventory()?, before))
    }
}

/// Returns the blocks of a page, or of its section with this heading.
pub fn section(page: &str, heading: Option<&str>) -> Result<Vec<Block>> {
    let text = fs::read_to_string(root().join(page))?;
    let Some(heading) = heading else { return Ok(blocks(&text)) };
    let found = text.split("\n## ").find(|section| section.lines().next() == Some(heading));
    Ok(blocks(found.ok_or_else(|| format!("{page} has no section {heading:?}"))?))
}
