//! The pages of the manual in the archive of the library for C.

use std::{fs, path::Path};

use super::write;
use crate::shell::{Result, root};

/// The paths of the pages below `docs`, and in the archive.
const PAGES: [(&str, &str); 6] = [
    ("c-library.md", "README.md"),
    ("esp-idf.md", "esp-idf.md"),
    ("esphome.md", "esphome.md"),
    ("pico-sdk.md", "pico-sdk.md"),
    ("reference/c-library.md", "reference/c-library.md"),
    ("reference/sdks.md", "reference/sdks.md"),
];

/// Where readers find all other pages of this version.
const ONLINE: &str = concat!(env!("CARGO_PKG_REPOSITORY"), "/blob/v", env!("CARGO_PKG_VERSION"), "/docs");

/// Writes the pages into `folder`.
///
/// # Errors
/// The text names the file.
pub fn write_pages(folder: &Path) -> Result<()> {
    for (page, name) in PAGES {
        let text = fs::read_to_string(root().join("docs").join(page));
        let text = text.map_err(|error| format!("cannot read docs/{page}: {error}"))?;
        write(&folder.join(name), &with_archive_links(page, &text))?;
    }
    Ok(())
}

/// Returns the text of `page` with links that work in the archive.
fn with_archive_links(page: &str, text: &str) -> String {
    let mut parts = text.split("](");
    let mut result = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (target, rest) = part.split_at(part.find([')', '#']).unwrap_or(0));
        result += &format!("]({}{rest}", archive_link(page, target));
    }
    result
}

/// Returns what the link from `page` to `target` becomes.
fn archive_link(page: &str, target: &str) -> String {
    if target.is_empty() || target.contains("://") {
        return target.to_owned();
    }
    let (path, up) = match (page.rsplit_once('/'), target.strip_prefix("../")) {
        (None, _) => (target.to_owned(), ""),
        (Some(_), Some(above)) => (above.to_owned(), "../"),
        (Some((folder, _)), None) => (format!("{folder}/{target}"), "../"),
    };
    match PAGES.iter().find(|(known, _)| *known == path) {
        Some((_, name)) => format!("{up}{name}"),
        None => format!("{ONLINE}/{path}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_link_leads_to_a_page_in_the_archive_or_in_the_repository() {
        let folder = tempfile::tempdir().unwrap();
        write_pages(folder.path()).unwrap();
        let (mut inside, mut online) = (0, 0);
        for (_, name) in PAGES {
            let page = folder.path().join(name);
            let text = fs::read_to_string(&page).unwrap();
            for target in text.split("](").skip(1).filter_map(|part| part.split([')', '#']).next()) {
                if let Some(path) = target.strip_prefix(ONLINE) {
                    assert!(root().join(format!("docs{path}")).is_file(), "{name}: {target}");
                    online += 1;
                } else if !target.is_empty() && !target.contains("://") {
                    assert!(page.with_file_name(target).is_file(), "{name}: {target}");
                    inside += 1;
                }
            }
        }
        assert!(inside > 0 && online > 0);
    }

    #[test]
    fn headings_and_other_sites_stay() {
        let text = "[a](../c-library.md#tasks), [b](#here) and [c](https://example.com/x.md#y).";
        let wanted = "[a](../README.md#tasks), [b](#here) and [c](https://example.com/x.md#y).";
        assert_eq!(with_archive_links("reference/sdks.md", text), wanted);
    }
}
