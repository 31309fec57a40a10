use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

use super::*;
use crate::cli::device::ota::sign::tests::elf;

/// The marks of firmware for the product `door`. Other tests take this program for firmware, so it must not have them itself.
fn marks(sdk: &str) -> Vec<u8> {
    let product = format!("lictor pro{}{}", "duct: door", "\0".repeat(17));
    format!("{product}lictor slots: {sdk}\0lictor updates firmware in C{}", char::from(1)).into_bytes()
}

fn folder(files: &[(&str, &[u8])]) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    files.iter().for_each(|(name, bytes)| std::fs::write(folder.path().join(name), bytes).unwrap());
    folder
}

fn images(folder: &TempDir, name: &str, chip: Option<&str>) -> Result<Vec<Vec<u8>>, String> {
    sign::read_firmware(&folder.path().join(name), "door", chip).map(|built| built.images)
}

fn assert_refused(result: Result<Vec<Vec<u8>>, String>, why: &str) {
    assert!(result.as_ref().is_err_and(|error| error.contains(why)), "{result:?}");
}

#[test]
fn each_output_of_the_pico_sdk_leads_to_both_slots() {
    let [first, second] = [b"1", b"2"].map(|start| [&start[..], &marks("pico-sdk")].concat());
    let build = folder(&[
        ("door.elf", &elf(&[(0x1000_0100, b"boot loader"), (0x1000_4000, &first)])),
        ("door.second.elf", &elf(&[(0x100f_f000, &second)])),
        ("door.bin", &[b"boot loader", &first[..]].concat()),
        ("door.uf2", b"UF2\n"),
    ]);
    for name in ["", "door.elf", "door.bin", "door.uf2"] {
        assert_eq!(images(&build, name, Some("RP2040")), Ok(vec![first.clone(), second.clone()]), "{name}");
    }
    assert_refused(images(&build, "door.elf", Some("esp32c3")), "was built for the rp2040");
    assert_refused(images(&build, "door.second.elf", None), "only for the second slot");
    std::fs::remove_file(build.path().join("door.second.elf")).unwrap();
    assert_refused(images(&build, "door.bin", None), "door.second.elf is missing");
}

#[test]
fn the_image_of_esp_idf_is_sent_as_it_is() {
    let program = elf(&[(0x3c00_0020, &marks("esp-idf"))]);
    let mut image = vec![0; 288];
    (image[0], image[1], image[12]) = (0xe9, 1, 13);
    image[32..36].copy_from_slice(&0xabcd_5432_u32.to_le_bytes());
    image[176..208].copy_from_slice(&Sha256::digest(&program));
    image.extend(marks("esp-idf"));
    let len = image.len() as u32 - 32;
    image[28..32].copy_from_slice(&len.to_le_bytes());
    image.extend([0; 16]);
    let merged = [&[0xe9; 64][..], &image].concat();
    let build = folder(&[
        ("door.elf", &program),
        ("door.bin", &image),
        ("merged-binary.bin", &merged),
        ("cut.bin", &image[..image.len() - 16]),
    ]);
    for name in ["", "door.elf", "door.bin"] {
        assert_eq!(images(&build, name, None), Ok(vec![image.clone()]), "{name}");
    }
    assert_refused(images(&build, "door.bin", Some("esp32c3")), "was built for the esp32c6");
    assert_refused(images(&build, "merged-binary.bin", None), "not the image of an application");
    assert_refused(images(&build, "cut.bin", None), "the file is truncated");
    std::fs::write(build.path().join("door.elf"), [&program[..], b"later"].concat()).unwrap();
    assert_refused(images(&build, "door.elf", None), "door.bin was not made from");
}

#[test]
fn firmware_with_its_own_slots_has_one_image_or_two() {
    let (image, second) = (marks("none"), [&marks("none")[..], b"2"].concat());
    let build = folder(&[("door.bin", &image), ("door.elf", &elf(&[(0, &image)])), ("old.bin", b"code")]);
    assert_eq!(images(&build, "door.bin", None), Ok(vec![image.clone()]));
    assert_refused(images(&build, "door.elf", None), "pass its .bin file");
    assert_refused(images(&build, "old.bin", None), "could never be updated again");
    assert_refused(images(&build, "door.bin", Some("rp2040")), "does not name its chip");
    std::fs::write(build.path().join("door.second.bin"), b"code").unwrap();
    assert_refused(images(&build, "door.bin", None), "could never be updated again");
    std::fs::write(build.path().join("door.second.bin"), &second).unwrap();
    assert_eq!(images(&build, "door.bin", None), Ok(vec![image.clone(), second]));
    let file = std::fs::File::options().write(true).open(build.path().join("door.second.bin")).unwrap();
    file.set_modified(std::time::SystemTime::now() - 2 * ONE_BUILD).unwrap();
    assert_refused(images(&build, "door.bin", None), "over ten minutes apart");
    assert_refused(images(&folder(&[("a.bin", &image), ("b.bin", &image)]), "", None), "has several programs");
}
