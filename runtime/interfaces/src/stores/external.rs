//! The environment variables that put a container's stores on a server: `BASE_NAME` for one store, `BASE` for all.

use std::sync::Arc;

use crate::stores::Stores;

/// The location of a bucket or blob container.
pub(crate) struct Place<'a> {
    /// If there is none, it is in `stores`.
    pub(crate) server: Option<Setting<'a>>,
    pub(crate) stores: Arc<Stores>,
    /// Its name there.
    pub(crate) name: String,
}

impl<'a> Place<'a> {
    /// Locates the store `name`. With a label, the label's variable or volume holds all stores that are opened through it.
    pub(crate) fn find(
        variables: &'a [(String, String)],
        base: &str,
        stores: Arc<Stores>,
        label: Option<&str>,
        name: &str,
    ) -> Self {
        let server = Setting::find(variables, base, &stores, label.unwrap_or(name));
        let Some(label) = label else { return Self { server, stores, name: name.to_owned() } };
        match server {
            Some(own) if own.is_dedicated => {
                Self { server: Some(Setting { is_dedicated: false, ..own }), stores, name: name.to_owned() }
            }
            // A label has no slash, so two labels never share a store.
            _ => Self { server, stores: stores.of_label(label).unwrap_or(stores), name: format!("{label}/{name}") },
        }
    }
}

/// The name of the variable for one store or label, such as `BASE_MY_CACHE` for `my-cache`.
pub(crate) fn variable_for(base: &str, name: &str) -> String {
    let suffix = name.chars().map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_uppercase() } else { '_' });
    base.chars().chain(['_']).chain(suffix).collect()
}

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
    fn find(variables: &'a [(String, String)], base: &str, stores: &Stores, name: &str) -> Option<Self> {
        let dedicated = variable_for(base, name);
        let find = |is_dedicated: bool| {
            let wanted = if is_dedicated { &dedicated } else { base };
            let (variable, url) = variables.iter().find(|(name, _)| name == wanted)?;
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

        let stores = Arc::new(stores);
        for (label, server, name) in
            [("my-cache", Some("one"), "x"), ("data", None, "data/x"), ("other", Some("all"), "other/x")]
        {
            let place = Place::find(&variables, "URL", stores.clone(), Some(label), "x");
            assert!(place.server.iter().all(|server| !server.is_dedicated), "{label}");
            assert_eq!((place.server.map(|server| server.url), place.name.as_str()), (server, name));
            assert_eq!(place.stores.is_mounted(name), server.is_none());
        }
    }
}
