//! Matches the versions of interfaces.

/// Whether the linker matches two names with different versions. A pre-release version matches only itself.
pub fn is_compatible(a: &str, b: &str) -> bool {
    fn track(name: &str) -> Option<(&str, u32, u32)> {
        let (interface, version) = name.split_once('@')?;
        let numbers: Vec<u32> = version.split('.').map(|number| number.parse().ok()).collect::<Option<_>>()?;
        match numbers[..] {
            [0, 0, _] => None,
            [0, minor, _] => Some((interface, 0, minor)),
            [major, _, _] => Some((interface, major, 0)),
            _ => None,
        }
    }
    track(a).is_some_and(|a| track(b) == Some(a))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compatible_as_in_semantic_versioning() {
        for (a, b, expected) in [
            ("a:b/c@3.1.0", "a:b/c@3.0.0", true),
            ("a:b/c@0.2.1", "a:b/c@0.2.0", true),
            ("a:b/c@4.0.0", "a:b/c@3.0.0", false),
            ("a:b/c@0.3.0", "a:b/c@0.2.0", false),
            ("a:b/c@0.0.2", "a:b/c@0.0.1", false),
            ("a:b/c@0.2.0", "a:b/c@0.2.0-draft", false),
            ("a:b/c@1.0.0", "a:b/d@1.0.0", false),
            ("a:b/c@1.0.0", "a:b/c", false),
        ] {
            assert_eq!(is_compatible(a, b), expected, "{a} {b}");
        }
    }
}
