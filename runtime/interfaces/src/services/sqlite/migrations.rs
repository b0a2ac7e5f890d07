//! Applies the `*.sql` files of the volume `LABEL-migrations`, once each and in the order of their names.

use std::collections::BTreeMap;

use super::database::{Database, c_string};
use super::rules::{ForeignKeys, KeyEffect};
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
        run_script(database, script)?;
        database.context.rules.migrating.set(false);
        database.execute("INSERT INTO _dhow_migrations (name) VALUES (?)", &[Value::Text(name.clone())])?;
    }
    database.execute_script("COMMIT")
}

/// Runs a file's statements in the migration's transaction, where SQLite would ignore `PRAGMA foreign_keys`.
///
/// `DROP TABLE` always runs without foreign keys. With them it would delete the rows that refer to a table that is being
/// rebuilt, and a script that was written for SQLite's default has no pragma to prevent that.
fn run_script(database: &mut Database, script: &str) -> Result<(), Error> {
    let terminated = c_string(script)?;
    let (mut at, mut setting, mut before) = (0, ForeignKeys::On, None);
    while at < script.len() {
        // With foreign keys, some statements do not compile while a table is missing.
        database.set_foreign_keys(ForeignKeys::Off)?;
        let (len, effect) = database.peek(&terminated.as_c_str()[at..])?;
        if let Some(KeyEffect::Sets(keys)) = effect {
            setting = keys;
        }
        let keys = if matches!(effect, Some(KeyEffect::DropsTable)) { ForeignKeys::Off } else { setting };
        if keys == ForeignKeys::Off && before.is_none() {
            before = Some(count_violations(database)?);
        }
        database.set_foreign_keys(keys)?;
        database.execute_script(&script[at..at + len])?;
        at += len;
    }
    let Some(before) = before else { return Ok(()) };
    // Earlier violations must not keep the database from opening. Totals are compared, because tables can be renamed.
    let after = count_violations(database)?;
    let added = after.values().sum::<i64>() - before.values().sum::<i64>();
    match after.iter().find(|(table, count)| **count > before.get(*table).copied().unwrap_or(0)) {
        Some((table, _)) if added > 0 => Err(Error::Io(format!(
            "FOREIGN KEY constraint failed: rows of `{table}` would refer to missing rows: \
             update or delete them in the same file"
        ))),
        _ => Ok(()),
    }
}

/// Counts the references to missing rows in each table. This has a timeout of its own.
fn count_violations(database: &mut Database) -> Result<BTreeMap<String, i64>, Error> {
    database.context.restart_clock();
    let mut counts = BTreeMap::new();
    for row in database.execute("SELECT name FROM sqlite_schema WHERE type = 'table'", &[])?.result.rows {
        let found = match database.execute("SELECT count(*) FROM pragma_foreign_key_check(?, 'main')", &row.values) {
            // SQLite cannot check a key whose parent columns are not unique.
            Err(Error::Io(why)) if why.starts_with("foreign key mismatch") => continue,
            found => found?.result.rows.pop().and_then(|mut row| row.values.pop()),
        };
        if let ([Value::Text(table)], Some(Value::Integer(count))) = (&row.values[..], found) {
            counts.insert(table.clone(), count);
        }
    }
    database.context.restart_clock();
    Ok(counts)
}

fn is_applied(database: &mut Database, name: &str) -> Result<bool, Error> {
    let mut finds =
        |sql, name: &str| Ok(!database.execute(sql, &[Value::Text(name.to_owned())])?.result.rows.is_empty());
    let has_table: Result<bool, Error> = finds("SELECT 1 FROM sqlite_schema WHERE name = ?", "_dhow_migrations");
    Ok(has_table? && finds("SELECT 1 FROM _dhow_migrations WHERE name = ?", name)?)
}
