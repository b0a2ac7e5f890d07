//! Derives a node's name from its machine, so that one disk image can serve many devices.

use std::path::Path;

use crate::cluster::join::joined_name;
use crate::error::NodeError;

/// Returns the node's name. One that comes from the machine is chosen only at the first start.
pub(super) fn choose(pattern: &str, data_dir: &Path) -> Result<String, NodeError> {
    let saved = pattern.contains('{').then(|| joined_name(data_dir)).flatten();
    let invalid = |why| NodeError::Setting(format!("cannot use the node name `{pattern}`: {why}"));
    saved.map_or_else(|| expand(pattern, Path::new("/")).map_err(invalid), Ok)
}

fn expand(pattern: &str, root: &Path) -> Result<String, String> {
    let Some((before, rest)) = pattern.split_once('{') else { return Ok(pattern.to_owned()) };
    let (placeholder, after) = rest.split_once('}').ok_or("it has a `{` without a `}`")?;
    let read = |file: &str| text_of(&root.join(file));
    let value = match placeholder {
        "hostname" => read("proc/sys/kernel/hostname"),
        "machine-id" => read("etc/machine-id").filter(|id| id != "uninitialized"),
        // Firmware without a serial number has zeros, or words such as `Default string`.
        "serial" => ["sys/firmware/devicetree/base/serial-number", "sys/class/dmi/id/product_serial"]
            .into_iter()
            .filter_map(read)
            .find(|serial| serial.contains(|c| ('1'..='9').contains(&c)))
            .map(|serial| serial.replace(|c: char| !c.is_ascii_alphanumeric(), "")),
        "mac" => mac_address(&root.join("sys/class/net")),
        _ => {
            return Err(format!(
                "it has the unknown placeholder `{placeholder}`; use hostname, serial, mac or machine-id"
            ));
        }
    };
    let value = value.ok_or_else(|| format!("this machine has no readable `{placeholder}`; choose another name"))?;
    Ok(format!("{before}{value}{}", expand(after, root)?))
}

/// Returns the address of the first physical interface, by name.
fn mac_address(interfaces: &Path) -> Option<String> {
    let all = std::fs::read_dir(interfaces).ok()?.flatten().map(|entry| entry.path());
    let physical = all.filter(|path| path.join("device").exists());
    let (_, address) = physical.filter_map(|path| Some((path.clone(), text_of(&path.join("address"))?))).min()?;
    Some(address.replace(':', ""))
}

fn text_of(file: &Path) -> Option<String> {
    let text = std::fs::read_to_string(file).ok()?.trim_end_matches('\0').trim().to_lowercase();
    (!text.is_empty()).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_comes_from_the_machine() {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("proc/sys/kernel/hostname", "Pi\n"),
            ("etc/machine-id", ""),
            ("sys/firmware/devicetree/base/serial-number", "0000\0"),
            ("sys/class/dmi/id/product_serial", "AB 12/3\n"),
            ("sys/class/net/br0/address", "02:00:00:00:00:01\n"),
            ("sys/class/net/eth0/address", "02:00:00:00:00:0A\n"),
            ("sys/class/net/eth0/device", ""),
        ] {
            let path = root.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        for (pattern, expected) in [
            ("till", Some("till")),
            ("{hostname}-{serial}.shop", Some("pi-ab123.shop")),
            ("till-{mac}", Some("till-02000000000a")),
            ("{machine-id}", None),
            ("{colour}", None),
            ("{mac", None),
        ] {
            assert_eq!(expand(pattern, root.path()).ok().as_deref(), expected, "{pattern}");
        }
    }
}
