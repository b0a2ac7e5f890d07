//! The environment variables that put a container's stores on a server: `BASE_NAME` for one store, `BASE` for all.

use crate::stores::Stores;

/// The server of a store.
#[derive(Debug, PartialEq)]
#[cfg_attr(not(feature = "services"), allow(dead_code))]
pub(crate) struct Setting<'a> {
    /// The variable that names it.
    pub(crate) variable: &'a str,
    pub(crate) url: &'a str,
    /// True if the URL is for this store alone.
    pub(crate) is_dedicated: bool,
}

impl<'a> Setting<'a> {
    /// Returns the setting for the store `name`. A volume of that name overrides only the setting for all stores.
    ///
    /// An empty variable counts as set, so that a Secret with an empty value does not move the data to the node.
    pub(crate) fn find(variables: &'a [(String, String)], base: &str, stores: &Stores, name: &str) -> Option<Self> {
        let suffix = || name.chars().map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_uppercase() } else { '_' });
        let find = |is_dedicated: bool| {
            let is_wanted = |rest: &str| match rest.strip_prefix('_') {
                Some(rest) => is_dedicated && rest.chars().eq(suffix()),
                None => !is_dedicated && rest.is_empty(),
            };
            let (variable, url) = variables.iter().find(|(name, _)| name.strip_prefix(base).is_some_and(is_wanted))?;
            Some(Self { variable, url: url.trim(), is_dedicated })
        };
        find(true).or_else(|| find(false).filter(|_| stores.volume(name).is_none()))
    }

    /// The error of an agent that was built without the server's client.
    #[cfg(not(feature = "services"))]
    pub(crate) fn unsupported(&self) -> String {
        format!("`{}` is set, but this node's agent was built without the feature `services`", self.variable)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use dhow_runtime_contract::Mount;

    use super::*;

    #[test]
    fn a_dedicated_setting_comes_before_a_volume_and_a_volume_before_the_general_setting() {
        let mount = |name: &str| Mount {
            host: "/nowhere".into(),
            below: Default::default(),
            guest: format!("/{name}"),
            read_only: true,
            volume: Some(name.to_owned()),
            is_persistent: false,
        };
        let stores = Stores::new([(&mount("data"), None), (&mount("my-cache"), None)], None, Arc::default());
        let variables = [("URL", "all"), ("URL_MY_CACHE", " one\n"), ("URL_BLANK", ""), ("URLS", "no")];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
        for (name, want) in [
            ("my-cache", Some(("one", true))),
            ("blank", Some(("", true))),
            ("data", None),
            ("my", Some(("all", false))),
            ("", Some(("all", false))),
        ] {
            let found = Setting::find(&variables, "URL", &stores, name);
            assert_eq!(found.map(|found| (found.url, found.is_dedicated)), want, "{name}");
        }
        assert_eq!(Setting::find(&variables[1..], "URL", &stores, "s"), None);
    }
}
