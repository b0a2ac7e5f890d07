//! The record of who may use a stored image without asking its registry. It follows the kubelet's rule (KEP 2535).

use serde::{Deserialize, Serialize};

use crate::credentials::Login;

/// Maximum holders of an image, and maximum credentials, as for the kubelet. A pull then replaces the oldest one.
const ENTRIES_MAX: usize = 100;

/// The holders and credentials that are known to have access to one image. The default is an image for everyone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Authorized {
    /// The fingerprint of the last pull's credential, or `None` if the image needs none. Releases up to 0.6 read and
    /// write only this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    shown: Option<String>,
    /// The values of [`Login::holder`], oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    holders: Vec<String>,
    /// The fingerprints of credentials, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    fingerprints: Vec<String>,
}

impl Authorized {
    /// The result of a pull for which the registry has accepted this login, or needed none.
    pub(crate) fn by_pull(login: Option<&Login>) -> Self {
        let shown = login.map(|login| login.credential.fingerprint());
        let holders = login.and_then(|login| login.holder.clone()).into_iter().collect();
        Self { fingerprints: shown.iter().cloned().collect(), shown, holders }
    }

    /// Combines the result of a pull with the earlier record of the same image.
    pub(crate) fn after(self, earlier: &Self) -> Self {
        if self.is_everyone() || earlier.is_everyone() {
            return Self::default();
        }
        let fingerprints = earlier.shown.iter().cloned().chain(self.fingerprints);
        Self {
            shown: self.shown,
            holders: newest(&earlier.holders, self.holders),
            fingerprints: newest(&earlier.fingerprints, fingerprints),
        }
    }

    pub(crate) fn is_everyone(&self) -> bool {
        self.shown.is_none()
    }

    pub(crate) fn has_holder(&self, holder: &str) -> bool {
        self.holders.iter().any(|known| known == holder)
    }

    /// Returns whether a login has a known holder or a known credential.
    pub(crate) fn admits(&self, login: &Login) -> bool {
        let fingerprint = login.credential.fingerprint();
        login.holder.as_deref().is_some_and(|holder| self.has_holder(holder))
            || self.shown.iter().chain(&self.fingerprints).any(|known| *known == fingerprint)
    }

    /// Adds the holder and the credential of an admitted login, so that a Secret with a copy of a password can be
    /// renewed too. It replaces no entry, or more users than fit would cause a write for each container.
    pub(crate) fn with(&self, login: &Login) -> Self {
        let mut all = self.clone();
        let fingerprint = Some(login.credential.fingerprint());
        for (list, entry) in [(&mut all.holders, login.holder.clone()), (&mut all.fingerprints, fingerprint)] {
            let new = entry.filter(|entry| list.len() < ENTRIES_MAX && !list.contains(entry));
            list.extend(new);
        }
        all
    }
}

fn newest(earlier: &[String], added: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut all = earlier.to_vec();
    for entry in added {
        if !all.contains(&entry) {
            all.push(entry);
        }
    }
    all.split_off(all.len().saturating_sub(ENTRIES_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Credential;

    fn login(holder: &str, password: &str) -> Login {
        let credential = Credential::Password { username: "u".to_owned(), password: password.to_owned() };
        Login { holder: Some(holder.to_owned()), credential }
    }

    fn pulled(holder: &str, password: &str) -> Authorized {
        Authorized::by_pull(Some(&login(holder, password)))
    }

    #[test]
    fn the_same_secret_or_the_same_password_is_admitted() {
        let released = serde_json::json!({"shown": login("a", "1").credential.fingerprint()});
        let released: Authorized = serde_json::from_value(released).unwrap();
        for (case, record, expected) in [
            ("pulled", pulled("a", "1"), [true, true, false]),
            ("pulled with another Secret", pulled("c", "3"), [false, false, false]),
            ("pulled with two Secrets", pulled("c", "3").after(&pulled("a", "1")), [true, true, false]),
            ("used with a copy", pulled("a", "1").with(&login("b", "1")), [true, true, true]),
            ("used after a renewal", pulled("a", "1").with(&login("a", "2")), [true, true, true]),
            ("from 0.6", released.clone(), [false, true, false]),
            ("from 0.6, used", released.with(&login("a", "1")), [true, true, false]),
            ("from 0.6, pulled again", pulled("c", "3").after(&released), [false, true, false]),
        ] {
            let logins = [login("a", "2"), login("b", "1"), login("b", "2")];
            assert_eq!(logins.map(|login| record.admits(&login)), expected, "{case}");
            assert!(serde_json::to_value(&record).unwrap()["shown"].is_string(), "0.6 enforces the record: {case}");
        }
        assert!(pulled("a", "1").after(&Authorized::by_pull(None)).is_everyone());
        assert!(Authorized::by_pull(None).after(&pulled("a", "1")).is_everyone());
    }

    #[test]
    fn only_a_pull_replaces_an_entry_of_a_full_record() {
        let names = (1..=ENTRIES_MAX).map(|number| number.to_string());
        let full = names.fold(pulled("0", "0"), |record, name| pulled(&name, &name).after(&record));
        assert!(!full.admits(&login("0", "0")) && full.admits(&login("1", "x")) && full.admits(&login("x", "1")));
        assert_eq!(full.with(&login("new", "1")), full);
    }
}
