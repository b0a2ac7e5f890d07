//! The source of a bucket's access keys: `AWS_*` variables, or AWS's shared credentials file.

use dhow_http::CredentialFile;
use dhow_types::Chain;
use rusty_s3::Credentials;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
const SECRET: &str = "AWS_SECRET_ACCESS_KEY";
const TOKEN: &str = "AWS_SESSION_TOKEN";

/// Looks up a variable.
pub(crate) type Env<'a> = &'a dyn Fn(&str) -> Option<String>;

#[derive(Clone)]
pub(crate) enum Keys {
    Fixed(Credentials),
    /// A profile that is read for each request, so that temporary keys can be renewed during an upload.
    Shared {
        file: CredentialFile,
        profile: String,
    },
}

impl Keys {
    /// Takes the keys in the variables. It opens no file, because the variables may be a guest's.
    pub(crate) fn of_variables(env: Env<'_>) -> Result<Self, String> {
        credentials(env).map(Self::Fixed).map_err(|name| format!("set the environment variable {name}"))
    }

    /// Prefers the variables to the shared credentials file, as AWS's tools do. Blocks to check that file.
    pub(crate) fn of_host(env: Env<'_>) -> Result<Self, String> {
        let in_home = || Some(Path::new(&env("HOME")?).join(".aws/credentials")).filter(|path| path.exists());
        let path = env("AWS_SHARED_CREDENTIALS_FILE").map(PathBuf::from).or_else(in_home);
        let has_variables = env(KEY_ID).is_some() || env(SECRET).is_some();
        let Some(path) = path.filter(|_| !has_variables) else { return Self::of_variables(env) };
        let file = CredentialFile::new(path);
        let profile = env("AWS_PROFILE").unwrap_or_else(|| "default".to_owned());
        let content = file.read_blocking().map_err(|error| Chain(&error).to_string())?;
        of_profile(&file, &content, &profile)?;
        Ok(Self::Shared { file, profile })
    }

    pub(crate) async fn current(&self) -> Result<Credentials, String> {
        match self {
            Self::Fixed(credentials) => Ok(credentials.clone()),
            Self::Shared { file, profile } => {
                let content = file.read().await.map_err(|error| Chain(&error).to_string())?;
                of_profile(file, &content, profile)
            }
        }
    }
}

/// Fails with the name of a missing setting.
fn credentials(setting: Env<'_>) -> Result<Credentials, &'static str> {
    let key = setting(KEY_ID).ok_or(KEY_ID)?;
    let secret = setting(SECRET).ok_or(SECRET)?;
    Ok(match setting(TOKEN) {
        Some(token) => Credentials::new_with_token(key, secret, token),
        None => Credentials::new(key, secret),
    })
}

/// Reads a section of an INI file, whose settings have the names of the variables in either case.
fn of_profile(file: &CredentialFile, content: &[u8], profile: &str) -> Result<Credentials, String> {
    let text = String::from_utf8_lossy(content);
    let mut settings = BTreeMap::new();
    let mut is_in_profile = false;
    for line in text.lines().map(str::trim) {
        if let Some((section, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_in_profile = section.trim() == profile;
        } else if is_in_profile && let Some((name, value)) = line.split_once('=') {
            // Keys contain no spaces, so anything after one is a comment.
            settings.insert(name.trim().to_ascii_uppercase(), value.split_whitespace().next());
        }
    }
    credentials(&|name| settings.get(name).copied().flatten().map(str::to_owned)).map_err(|name| {
        format!("the profile `{profile}` in `{}` has no `{}`", file.path().display(), name.to_ascii_lowercase())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "[default]\r\naws_access_key_id = A # old\r\n# aws_access_key_id = X\r\nAWS_SECRET_ACCESS_KEY=a\r\n\
        [temporary] ; renewed hourly\naws_access_key_id=B\naws_secret_access_key=b\naws_session_token=t==\n\
        [partial]\naws_access_key_id=C\naws_secret_access_key=\n";

    #[tokio::test]
    async fn variables_come_before_the_profile_of_the_shared_file() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join(".aws/credentials");
        std::fs::create_dir(path.parent().unwrap()).unwrap();
        std::fs::write(&path, FILE).unwrap();
        let home = ("HOME", home.path().to_str().unwrap());
        let file = ("AWS_SHARED_CREDENTIALS_FILE", path.to_str().unwrap());
        for (variables, expected) in [
            (&[home][..], "A a None"),
            (&[file, ("AWS_PROFILE", "temporary")], "B b Some(\"t==\")"),
            (&[file, (KEY_ID, "E"), (SECRET, "e")], "E e None"),
            (&[file, (KEY_ID, "E")], "set the environment variable AWS_SECRET_ACCESS_KEY"),
            (&[file, ("AWS_PROFILE", "partial")], "has no `aws_secret_access_key`"),
            (&[file, ("AWS_PROFILE", "absent")], "the profile `absent`"),
            (&[(file.0, &format!("{}.absent", file.1))], "credentials.absent`"),
        ] {
            let env = |name: &str| variables.iter().find(|(known, _)| *known == name).map(|(_, it)| (*it).to_owned());
            let found = match Keys::of_host(&env) {
                Ok(keys) => keys.current().await.map(|it| format!("{} {} {:?}", it.key(), it.secret(), it.token())),
                Err(why) => Err(why),
            };
            let found = found.unwrap_or_else(|why| why);
            assert!(found.contains(expected), "{variables:?}: {found}");
        }
        let guest = |name: &str| (name == file.0).then(|| file.1.to_owned());
        let sender = std::sync::Arc::new(dhow_http::Transport::Plain);
        let opened = crate::Bucket::with_sender("http://s3.test/b", guest, sender);
        assert!(opened.is_err(), "a guest's variables name no file of the host");
    }
}
