//! Applies the `*.sql` files of the volume `LABEL-migrations`, once each and in the order of their names.

use super::database::Database;
use super::{Error, Value};
use crate::stores::{StoreLocation, Stores};

/// The size of all migrations of a database. A ConfigMap holds 1 MiB. Beyond it, opening the database fails.
const SCRIPTS_BYTES_MAX: usize = 8 << 20;

const CREATE_TABLE: &str = "CREATE TABLE IF NOT EXISTS _dhow_migrations \
    (name TEXT PRIMARY KEY, applied_at TEXT NOT NULL DEFAULT CURRENT_TIMESTAMP)";

pub(super) struct Migration {
    name: String,
    script: String,
}

/// A volume's name cannot contain capital letters or underscores, which are common in labels.
fn volume_name(label: &str) -> String {
    format!("{}-migrations", label.to_ascii_lowercase().replace('_', "-"))
}

/// Reads the migrations of a database. This may block.
pub(super) fn read(stores: &Stores, label: &str) -> Result<Vec<Migration>, Error> {
    let name = volume_name(label);
    let Some(volume) = stores.volume(&name) else { return Ok(Vec::new()) };
    read_all(&volume).map_err(|error| Error::Io(format!("reading the volume `{name}` failed: {error}")))
}

fn read_all(volume: &StoreLocation) -> std::io::Result<Vec<Migration>> {
    let (mut migrations, mut left) = (Vec::new(), SCRIPTS_BYTES_MAX);
    for name in volume.file_names()?.into_iter().filter(|name| name.ends_with(".sql")) {
        let script =
            volume.read_file(&name, left).and_then(|bytes| String::from_utf8(bytes).map_err(std::io::Error::other));
        let script = script.map_err(|error| std::io::Error::other(format!("`{name}`: {error}")))?;
        left -= script.len();
        migrations.push(Migration { name, script });
    }
    Ok(migrations)
}

/// After a failure the connection must be closed, which rolls the migration back.
pub(super) fn apply(database: &mut Database, migrations: &[Migration]) -> Result<(), Error> {
    for migration in migrations {
        database.context.restart_clock();
        apply_one(database, migration).map_err(|error| match error {
            Error::Io(why) => Error::Io(format!("migration `{}` failed: {why}", migration.name)),
            other => other,
        })?;
    }
    Ok(())
}

fn apply_one(database: &mut Database, Migration { name, script }: &Migration) -> Result<(), Error> {
    // The first check takes no write lock, so it works on a read-only volume.
    if is_applied(database, name)? {
        return Ok(());
    }
    database.execute_script("BEGIN IMMEDIATE")?;
    if !is_applied(database, name)? {
        database.execute_script(CREATE_TABLE)?;
        database.context.rules.migrating.set(true);
        database.execute_script(script)?;
        database.context.rules.migrating.set(false);
        database.execute("INSERT INTO _dhow_migrations (name) VALUES (?)", &[Value::Text(name.clone())])?;
    }
    database.execute_script("COMMIT")
}

fn is_applied(database: &mut Database, name: &str) -> Result<bool, Error> {
    let mut finds =
        |sql, name: &str| Ok(!database.execute(sql, &[Value::Text(name.to_owned())])?.result.rows.is_empty());
    let has_table: Result<bool, Error> = finds("SELECT 1 FROM sqlite_schema WHERE name = ?", "_dhow_migrations");
    Ok(has_table? && finds("SELECT 1 FROM _dhow_migrations WHERE name = ?", name)?)
}
